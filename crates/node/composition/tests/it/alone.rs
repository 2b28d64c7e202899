//! Gives a test a process without other tests. A failure stops each node of a process, and aborts the process if that
//! does not exit soon.

use std::process::Command;
use std::{env, thread};

const MARKER: &str = "ABIDE_TEST_ALONE";

/// Starts the current test again in a new process, and runs `test` only there.
pub async fn alone(test: impl AsyncFnOnce()) {
    if env::var_os(MARKER).is_some() {
        return test().await;
    }
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()])
        .env(MARKER, "1")
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("1 passed"), "{report}");
}
