//! The version and the commit of the programs.
//!
//! Only programs depend on this crate, because it changes with each commit.

/// The commit from which the program was built, or `unknown`.
pub const COMMIT: &str = env!("ABIDE_COMMIT");

/// What `--version` prints after the name of the program.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("ABIDE_COMMIT"), ")");
