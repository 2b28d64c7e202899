//! The web UI in headless Chromium, with nodes that are killed and paused while users look at them.
//!
//! The scenarios are in `crates/ui/web/test/cluster`. They start their own cluster.

use std::path::Path;
use std::process::Command;

use abide_test_cluster::{node, server};

#[test]
fn users_find_and_repair_invocations_in_a_browser() {
    let Some(browser) = chromium() else {
        assert!(std::env::var_os("CI").is_none(), "Chromium is missing");
        eprintln!("Chromium is not installed, so the web UI was not tested");
        return;
    };
    let web = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/ui/web");
    assert!(
        web.join("node_modules").exists(),
        "the packages of the web UI are missing; run `scripts/bootstrap --tests` first"
    );
    // Not in a process group of its own: if this test is stopped, its nodes and its browser are, too.
    let status = Command::new(node())
        .args(["--test-reporter=spec", "test/cluster/scenarios.mjs"])
        .current_dir(web)
        .env("CHROMIUM", browser)
        .env("ABIDE_TEST_SERVER", server())
        .status()
        .expect("run Node.js");
    assert!(status.success(), "a scenario failed, see above");
}

fn chromium() -> Option<String> {
    let find = "command -v chromium || command -v google-chrome";
    let found = Command::new("sh").args(["-c", find]).output().ok()?;
    let path = String::from_utf8(found.stdout).ok()?;
    found.status.success().then(|| path.trim().to_owned())
}
