//! Finds the programs under test.

use std::env;
use std::path::{Path, PathBuf};

/// The server: `ABIDE_TEST_SERVER`, or the one beside the running test.
pub fn server() -> PathBuf {
    named("ABIDE_TEST_SERVER", "abide-server")
}

/// `abidectl`: `ABIDE_TEST_CTL`, or the one beside the running test.
pub(crate) fn abidectl() -> PathBuf {
    named("ABIDE_TEST_CTL", "abidectl")
}

/// The conformance services written in Rust.
pub(crate) fn rust_services() -> PathBuf {
    beside_the_test("conformance-services")
}

/// An official program that `scripts/bootstrap` has installed from npm, in a folder below `tests`. The start script of
/// its package only searches for it.
#[track_caller]
pub fn installed_program(folder: &str, program: &str) -> PathBuf {
    let packages = package_folder(&format!("../{folder}/node_modules/@restatedev"));
    let entries = packages.read_dir().into_iter().flatten().flatten();
    let mut paths = entries.map(|entry| entry.path().join("bin").join(program));
    let Some(path) = paths.find(|path| path.is_file()) else {
        panic!("{program} is missing in {}; run `scripts/bootstrap --tests` first", packages.display());
    };
    path
}

/// Panics if a file that `scripts/bootstrap` installs is missing.
#[track_caller]
pub fn require_installed(path: &Path) {
    assert!(path.exists(), "{} is missing; run `scripts/bootstrap --tests` first", path.display());
}

/// A folder of this package.
pub(crate) fn package_folder(relative: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(relative)
}

fn named(variable: &str, program: &str) -> PathBuf {
    match env::var_os(variable) {
        Some(path) => PathBuf::from(path),
        None => beside_the_test(program),
    }
}

/// The path of a program that cargo built. Programs are in `target/PROFILE`, and tests are below that folder.
#[track_caller]
pub fn beside_the_test(program: &str) -> PathBuf {
    let test = env::current_exe().expect("a process knows its own executable");
    let profile = test.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    let path = profile.expect("the test is in the folder of a profile").join(program);
    assert!(path.exists(), "{} is missing; run `cargo build --workspace --all-targets` first", path.display());
    path
}
