//! The web UI in headless Chromium, with nodes that are killed and paused while users look at them.
//!
//! The scenarios are in `crates/apis/ui/web/test/cluster`. They start their own cluster.

use std::path::Path;
use std::process::Command;

use abide_test_cluster::{node, server};

#[test]
fn users_register_their_first_services_in_a_browser() {
    run_scenarios("test/cluster/first-steps.mjs");
}

#[test]
fn users_find_and_repair_invocations_in_a_browser() {
    run_scenarios("test/cluster/scenarios.mjs");
}

#[test]
fn users_list_workflows_by_key_and_repair_one_in_a_browser() {
    run_scenarios("test/cluster/repairs.mjs");
}

#[test]
fn users_answer_the_questions_of_repairs_in_a_browser() {
    run_scenarios("test/cluster/advice.mjs");
}

#[test]
fn the_link_of_a_notice_leads_to_the_repair_in_a_browser() {
    run_scenarios("test/cluster/notices.mjs");
}

#[test]
fn values_claims_and_sessions_are_exact_in_a_browser() {
    run_scenarios("test/cluster/exactness.mjs");
}

#[test]
fn operators_see_what_needs_attention_in_a_browser() {
    run_scenarios("test/cluster/attention.mjs");
}

#[test]
fn users_answer_the_questions_of_an_ordinary_day_in_a_browser() {
    run_scenarios("test/cluster/everyday.mjs");
}

#[test]
fn all_pages_show_a_sample_in_a_browser() {
    run_scenarios("test/cluster/pages.mjs");
}

#[test]
fn other_websites_run_no_handler_in_a_browser() {
    run_scenarios("test/cluster/websites.mjs");
}

#[test]
fn a_chat_survives_a_reload_and_kills_in_a_browser() {
    run_scenarios("test/cluster/chat.mjs");
}

fn run_scenarios(file: &str) {
    let web = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/apis/ui/web");
    assert!(
        web.join("node_modules").exists(),
        "the packages of the web UI are missing; run `scripts/bootstrap browser` first"
    );
    // Not in a process group of its own: if this test is stopped, its browser is, too, and the nodes follow.
    let status = Command::new(node())
        .args(["--test-reporter=spec", file])
        .current_dir(web)
        .env("ABIDE_TEST_SERVER", server())
        .status()
        .expect("run Node.js");
    assert!(status.success(), "a scenario failed, see above");
}
