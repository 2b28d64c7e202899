//! What a team sees after the usual mistakes with the templates.

use abide_test_cluster::free_port;

use super::{Team, WAIT_MAX};

const SERVE_JAVA: &str = "java -jar target/app.jar";

/// Sends a call, whose ID becomes the variable `name`, and waits until its journal has so many entries.
async fn send(team: &Team, name: &str, target: &str, entries: usize) {
    team.run(&format!(r#"{name}=$(abide call {target} '"Ada"' --send)"#)).await;
    let query = format!("select journal_size >= {entries} as waits from sys_invocation where id = '${name}'");
    team.session.check(&[(&format!(r#"abide sql --json "{query}""#), 0, r#"{"waits":true}"#)]).await;
}

#[tokio::test]
async fn in_go_a_check_finds_the_removal_of_the_step() {
    let team = Team::start("go", 1).await;
    team.edit("main.go", "time.Second", "time.Hour");
    team.run("go build -buildvcs=false").await;
    let port = free_port();
    let _service = team.serve("./greeter", port).await;
    team.run(&format!("abide services register http://127.0.0.1:{port}")).await;
    send(&team, "id", "Greeter/greet", 4).await;
    let check = "abide deployments check --unfinished-only -- go run .";
    team.session.check(&[(check, 0, "1 compatible, 0 incompatible, 0 unknown")]).await;

    team.edit("main.go", "draw a ticket", "ship");
    let found = "1 invocation of Greeter/greet incompatible: step 1 is Run 'draw a ticket', but ...\n  the SDK says: ...ship...";
    team.session.check(&[(check, 1, found)]).await;
}

#[tokio::test]
async fn in_java_hidden_waits_and_headers_in_another_order_are_explained() {
    let team = Team::start("java", 1).await;
    team.add("java/Mistakes.java", "src/main/java/greeter");
    team.run("mvn --quiet package -DskipTests").await;
    let port = free_port();
    let mut service = team.serve(SERVE_JAVA, port).await;
    team.run(&format!("abide services register http://127.0.0.1:{port}")).await;
    team.session.check(&[(&format!("PORT={port} {SERVE_JAVA}"), 1, "...Address already in use...")]).await;

    send(&team, "approval", "Mistakes/approve", 2).await;
    let why = team.output_of("source $TMPDIR/variables && abide invocations why $approval 2>&1").await;
    assert!(why.contains("can be the timeout of an awakeable") && !why.contains("invocations wake"), "{why}");

    send(&team, "unsorted", "Mistakes/label", 5).await;
    send(&team, "sorted", "Mistakes/forward", 5).await;
    let reversed = format!("env IS_REVERSED=true {SERVE_JAVA}");
    let found = "1 invocation of Mistakes/label incompatible: ...the same headers in another order...\n2 compatible, 1 incompatible...";
    let check = format!("abide deployments check --unfinished-only -- {reversed} 2>&1 | sed 's/^error: //'");
    team.session.check(&[(&check, 1, found)]).await;

    // Only a resume makes sure of a replay: an invocation that has suspended meanwhile would not notice the kill.
    team.run("abide invocations pause $unsorted $sorted --yes").await;
    let query = "select count(*) as paused from sys_invocation where status = 'paused'";
    team.session.check(&[(&format!(r#"abide sql --json "{query}""#), 0, r#"{"paused":2}"#)]).await;
    service.signal("KILL");
    assert!(service.wait_for_exit(WAIT_MAX).await);
    let _service = team.serve(&reversed, port).await;
    // An invocation cannot be woken before its attempt has begun.
    let query = "select status in ('running', 'suspended') as sleeps from sys_invocation where id = '$sorted'";
    let has_begun = format!(r#"abide sql --json "{query}""#);
    let steps = [
        ("abide invocations resume $unsorted $sorted --yes", 0, ""),
        ("abide invocations why $unsorted", 0, "...the same headers in another order..."),
        (&has_begun, 0, r#"{"sleeps":true}"#),
        ("abide invocations wake $sorted --yes", 0, ""),
        ("curl --fail localhost:8080/restate/attach/$sorted", 0, ""),
    ];
    team.session.check(&steps).await;
}
