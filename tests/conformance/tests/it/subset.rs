//! A subset of the conformance tests. `scripts/conformance` runs all of them.

use abide_conformance::{Language, Selection, Setting, run};

/// One case for each part of the protocol, for SDKs whose complete run takes too long.
const DECISIVE: [&str; 10] = [
    "awakeables: of an idempotent request",
    "awakeables: resolved by a handler",
    "calls: a service calls a service",
    "cancel: a sleep, by a handler",
    "failures: a failed attempt is retried until it succeeds",
    "replays: ",
    "runs: each step runs once",
    "signals: resolved",
    "state: one writer per key",
    "workflows: a promise is awaited and resolved",
];

async fn assert_conformance(language: Language, setting: Setting) {
    assert_cases(language, setting, &[]).await;
}

async fn assert_cases(language: Language, setting: Setting, names: &[&str]) {
    let selection = Selection { names: names.iter().copied().map(str::to_owned).collect() };
    let report = run(language, setting, &selection).await;
    report.assert_passed();
    for name in names {
        let ran = report.rows.iter().any(|row| row.case.contains(name));
        assert!(ran, "no case is named '{name}'");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn typescript_services_conform() {
    assert_conformance(Language::TypeScript, Setting::Default).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn typescript_services_conform_on_three_nodes_with_immediate_suspension() {
    assert_conformance(Language::TypeScript, Setting::ThreeNodesAlwaysSuspending).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn go_services_conform() {
    assert_conformance(Language::Go, Setting::Default).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn python_services_conform() {
    assert_conformance(Language::Python, Setting::Default).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_services_conform() {
    assert_conformance(Language::Rust, Setting::Default).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn java_services_conform_in_decisive_cases() {
    assert_cases(Language::Java, Setting::ThreeNodesAlwaysSuspending, &DECISIVE).await;
}
