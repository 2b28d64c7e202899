//! The names that other programs depend on: routes, JSON fields, flags, config keys, metrics, SQL columns and Helm
//! values.
//!
//! [`record`] writes those of the last release to the lists in the folder `names`. The same code lists those of the current
//! programs, and each `missing_…` function returns the released entries that they lack.

mod flags;
mod list;
mod openapi;
mod sources;
mod tour;

use std::fs;
use std::path::{Path, PathBuf};

use self::list::List;
pub use self::tour::FailedCommand;
use crate::release::{Programs, Release, repository};

const FLAGS: &str = "flags.txt";
/// Config keys, documented metrics and Helm values.
const SETTINGS: &str = "settings.txt";
/// Routes, JSON fields, exposed metrics and SQL columns.
const API: &str = "api.txt";
/// The output of `--dump-config`.
const CONFIG: &str = "config.toml";

/// Replaces the lists with the names and the configuration of a release. `checkout` has the files of its commit.
pub async fn record(release: &Release, checkout: &Path) {
    let programs = release.programs();
    flags::list(&programs).await.write(&file_of(FLAGS));
    sources::list(checkout).write(&file_of(SETTINGS));
    tour::run(programs.clone(), &List::default()).await.list.write(&file_of(API));
    let config = programs.run(None, "abide-server", &["--node-name", "node1", "--dump-config"]).await;
    assert!(config.status.success(), "{config:?}");
    fs::write(file_of(CONFIG), config.stdout).expect("write the configuration");
}

/// The released commands, flags and their values that the current programs reject.
pub async fn missing_flags() -> Vec<String> {
    let programs = Programs::current();
    let released = released(FLAGS);
    released.missing_in(&flags::list_like(&programs, &released).await)
}

/// The released config keys, metrics and Helm values that the current version lacks.
pub fn missing_settings() -> Vec<String> {
    released(SETTINGS).missing_in(&sources::list(&repository()))
}

/// The released routes, JSON fields, metrics and SQL columns that a current cluster lacks.
pub async fn missing_in_a_cluster() -> Vec<String> {
    let mut released = released(API);
    // A ramp lists its handlers after its first inspection, which races with the command that starts the ramp.
    // `abide deployments list` waits for that inspection, and must have the same fields.
    released.remove(|line, entry| line.starts_with("abide deployments ramp") && entry.starts_with(".ramp.handlers[]"));
    // These keys of a plan are IDs, not names of fields.
    released.remove(|_, entry| entry.starts_with(".incidents.inc_"));
    released.missing_in(&tour::run(Programs::current(), &released).await.list)
}

/// The lines of the tour with a command that fails, if the current tools use the server of the last release.
pub async fn commands_that_fail_at_the_last_release() -> Vec<FailedCommand> {
    tour::run(Programs::with_released_server(), &List::default()).await.failed_commands
}

/// The error of the current server for the complete configuration of the last release, if it rejects that.
pub async fn config_error() -> Option<String> {
    let file = file_of(CONFIG).display().to_string();
    let arguments = ["--config-file", &file, "--dump-config"];
    let output = Programs::current().run(None, "abide-server", &arguments).await;
    (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// The entries of the last release.
fn released(name: &str) -> List {
    let mut list = List::default();
    list.read(&file_of(name));
    list
}

fn file_of(name: &str) -> PathBuf {
    repository().join("tests/compatibility/names").join(name)
}
