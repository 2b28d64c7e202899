//! The four recipes that Go and Java have: their tests, the commands of their pages, and the failure of each step.
//!
//! These SDKs have no function that a test could wrap. Each step makes one request to a provider, so `faults.go` and
//! `Faults.java` fail that request instead, and name the step after it.

use abide_test_deploy::{Page, Session};

use super::catalog::PORTED;
use super::incidents::fail_each_step;
use super::repeats::a_second_request_has_no_effect;
use super::shop::Shop;
use crate::repository::root;

const PAGES: [&str; 4] = ["tasks", "approval", "compensation", "state"];

/// Commands for a copy of the recipes in one language.
struct Port {
    language: &'static str,
    /// Adds the faults from the folder in the variable `faults`, and compiles.
    build: &'static str,
    serve: &'static str,
    test: &'static str,
    /// A line that shows that the tests were found.
    passed: &'static str,
}

const GO: Port = Port {
    language: "go",
    build: "cp $faults/faults.go . && go build -buildvcs=false",
    serve: "./recipes",
    test: "go test -count=1 -v ./... | grep -c '^--- PASS'",
    passed: "6",
};

const JAVA: Port = Port {
    language: "java",
    build: "cp $faults/Faults.java src/main/java/recipes && mvn --quiet package -DskipTests",
    serve: "java -jar target/app.jar --logging.level.root=off --logging.level.dev.restate.sdk.core=off",
    test: "mvn test",
    passed: "...Tests run: 7, Failures: 0, Errors: 0, Skipped: 0...",
};

/// A session whose folder `copy` has the recipes, so that no build writes into the repository.
async fn copy(port: &Port) -> Session {
    let session = Session::new(&root()).unwrap();
    session.check(&[(&format!("cp -R examples/recipes/{} copy", port.language), 0, "")]).await;
    session
}

async fn run_tests(port: &Port) {
    let command = format!("cd copy && abide test --repeat-steps --skip-sleeps -- {}", port.test);
    copy(port).await.check(&[(&command, 0, port.passed)]).await;
}

async fn count_effects(port: &Port) {
    let session = copy(port).await;
    let faults = root().join("tests/deploy/tests/it/recipes/effects");
    let build = format!("(faults='{}' && cd copy && {})", faults.display(), port.build);
    session.check(&[(&build, 0, "")]).await;
    let mut shop = Shop::serve(session, "cd copy", port.serve).await;
    for name in PAGES {
        let page = Page::read(&root(), &format!("docs/guide/recipes/{name}.md"));
        assert!(shop.session.follow(&page).await > 0, "{name} has no commands");
    }
    for recipe in PORTED {
        a_second_request_has_no_effect(&mut shop, recipe).await;
    }
    fail_each_step(shop, PORTED).await;
}

#[tokio::test]
async fn in_go_the_tests_pass() {
    run_tests(&GO).await;
}

#[tokio::test]
async fn in_java_the_tests_pass() {
    run_tests(&JAVA).await;
}

#[tokio::test]
async fn in_go_the_advice_finishes_the_work_once() {
    count_effects(&GO).await;
}

#[tokio::test]
async fn in_java_the_advice_finishes_the_work_once() {
    count_effects(&JAVA).await;
}
