//! Finds files of the repository.

use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

/// The tracked files that match one of git's patterns, relative to the root. A `*` also matches slashes.
pub(crate) fn tracked(patterns: &[&str]) -> Vec<String> {
    let listed = Command::new("git").args(["ls-files", "--"]).args(patterns).current_dir(root()).output().unwrap();
    let names = Vec::from_iter(String::from_utf8(listed.stdout).unwrap().lines().map(str::to_owned));
    assert!(!names.is_empty(), "no file matches {patterns:?}");
    names
}
