//! Counts the effects of the recipes for everyday tasks. Both languages have the same handlers.

mod catalog;
mod chat;
mod erasure;
mod incidents;
mod ports;
mod repeats;
mod shop;

use std::time::{Duration, Instant};

use abide_test_deploy::Session;

use self::chat::Chat;
use super::{Language, PYTHON, TYPESCRIPT, spawn, start_node};
use crate::repository::root;

#[tokio::test]
async fn in_typescript_the_tasks_have_their_effects() {
    check_tasks(&TYPESCRIPT).await;
}

#[tokio::test]
async fn in_python_the_tasks_have_their_effects() {
    check_tasks(&PYTHON).await;
}

async fn check_tasks(language: &Language) {
    let session = Session::new(&root()).unwrap();
    let chat = Chat::start().await;
    let serve = format!("env CHAT_WEBHOOK={} {} >\"$TMPDIR/service.log\" 2>&1", chat.url, language.serve);
    let _service = spawn(&session, language, &serve);
    start_node(&session).await;

    a_replayed_handler_logs_once(&session).await;
    a_handler_enqueues_tasks(&session).await;
    a_deadline_cancels_its_task(&session).await;
    a_running_workflow_reports_progress(&session).await;
    a_key_runs_one_task_at_a_time(&session).await;
    a_burst_is_debounced(&session).await;
    a_rule_spaces_requests(&session).await;
    a_failure_is_reported_once(&session).await;
    the_chat_gets_one_message(&session, &chat).await;
    a_step_times_out(&session, "endless-streamed").await;
    stop_streaming(&session, "Timeouts").await;
    a_step_times_out(&session, "endless-replayed").await;
    events_that_arrive_during_a_step_are_handled_in_order(&session).await;
}

async fn events_that_arrive_during_a_step_are_handled_in_order(session: &Session) {
    let steps = [
        (r#"for page in a b c d e; do abide call Album/trip/add "\"$page\"" --send; done"#, 0, ""),
        (r"abide call Album/trip/finish | tr -d ' \n'", 0, r#"["a.pdf","b.pdf","c.pdf","d.pdf","e.pdf"]"#),
    ];
    session.check(&steps).await;
}

async fn a_replayed_handler_logs_once(session: &Session) {
    stop_streaming(session, "Signup").await;
    let steps = [
        (r#"abide call Signup/welcome '{"email": "ada", "address": "home"}'"#, 1, "...400..."),
        (r#"abide call Signup/welcome '{"email": "ada@example.com", "address": "home"}' -H 'x-source: ad'"#, 0, ""),
        ("grep -c 'signup from ad' service.log", 0, "1"),
    ];
    session.check(&steps).await;
    assert_effects(session, "welcome", &["mail welcome ada@example.com"]).await;
    assert_effects(session, "new user", &["mail new user ada@example.com"]).await;
    assert_effects(session, "home", &["ship home"]).await;
}

async fn a_handler_enqueues_tasks(session: &Session) {
    session.check(&[("abide call Reports/plan", 0, r#""draft.pdf""#)]).await;
    await_count(session, "Reports/build", "status = 'scheduled'", 1).await;
    assert_effects(session, "draft", &["begin draft", "end draft"]).await;
    assert_effects(session, "final", &[]).await;
}

async fn a_deadline_cancels_its_task(session: &Session) {
    session.check(&[(r#"abide call Timeouts/deadline '"endless-task"'"#, 1, "...408...")]).await;
    await_count(session, "Reports/build", "completion_failure like '%409%'", 1).await;
}

async fn a_running_workflow_reports_progress(session: &Session) {
    let steps = [
        (r#"id=$(abide call Book/long/run '["one", "two", "endless-chapter"]' --send)"#, 0, ""),
        ("curl localhost:8080/Book/long/progress", 0, "2"),
        ("abide invocations kill $id --yes", 0, ""),
    ];
    session.check(&steps).await;
}

async fn a_key_runs_one_task_at_a_time(session: &Session) {
    send_three_together(session, "Preview/serial/refresh").await;
    await_count(session, "Preview/serial/refresh", "status = 'completed'", 3).await;
    assert_effects(session, "serial", &["begin serial", "end serial"].repeat(3)).await;
}

async fn a_burst_is_debounced(session: &Session) {
    for bursts in 1..=2 {
        send_three_together(session, "Preview/burst/changed").await;
        await_count(session, "Preview/burst/refresh", "completion_result = 'success'", bursts).await;
        await_count(session, "Preview/burst/refresh", "status <> 'completed'", 0).await;
        assert_effects(session, "burst", &["begin burst", "end burst"].repeat(bursts)).await;
    }
    assert_alerts(session, "Preview", 0).await;
}

async fn a_rule_spaces_requests(session: &Session) {
    session.check(&[("abide limits set service:Mailer/mail --rate 60/minute --burst 1", 0, "")]).await;
    let began = Instant::now();
    session.check(&[(r#"for _ in 1 2 3 4 5; do abide call Mailer/mail '"news"'; done"#, 0, "")]).await;
    assert!(began.elapsed() > Duration::from_secs(3));
    assert_effects(session, "news", &["mail news"; 5]).await;
    // A rule counts attempts, so the API gets the full rate only if each request takes one.
    let attempts = r#"abide_handler_attempts_total{..."Mailer"...} 5"#;
    session.check(&[("curl localhost:9090/metrics", 0, attempts)]).await;
}

async fn a_failure_is_reported_once(session: &Session) {
    let steps = [
        (r#"abide call Renewals/renew '{"invoice": "may", "card": "flaky-card"}'"#, 0, ""),
        (r#"abide call Renewals/renew '{"invoice": "june", "card": "offline-card"}'"#, 1, ""),
    ];
    session.check(&steps).await;
    await_count(session, "Mailer/mail", "invoked_by = 'service' and status = 'completed'", 1).await;
    session.check(&[("grep -c '^mail inv_.* failed: .*the bank does not answer' service.log", 0, "1")]).await;
    assert_alerts(session, "Renewals", 1).await;
}

async fn the_chat_gets_one_message(session: &Session, chat: &Chat) {
    let steps = [
        (r#"abide call Signup/welcome '{"email": "eve@example.com", "address": "nowhere <!channel>"}'"#, 1, ""),
        ("abide incidents notify Alerts/report", 0, "Alerts/report is told of incidents"),
    ];
    session.check(&steps).await;
    let began = Instant::now();
    while chat.messages().is_empty() {
        assert!(began.elapsed() < Duration::from_mins(2), "the chat has no message");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    session.check(&[("abide incidents notify --remove", 0, "")]).await;
    let [message] = &chat.messages()[..] else { panic!("{:?}", chat.messages()) };
    let renewal = message.lines().find(|line| line.starts_with("Renewals/renew: 1 failed: ")).expect(message);
    assert!(renewal.contains("/ui/invocations?service=Renewals&status=failed&incident=inc_"), "{message}");
    assert!(message.contains("nowhere &lt;!channel&gt;"), "{message}");
}

async fn a_step_times_out(session: &Session, name: &str) {
    session.check(&[(&format!(r#"abide call Timeouts/step '"{name}"'"#), 1, "")]).await;
    let begin = format!("begin {name}");
    let end = format!("end {name}");
    assert_effects(session, name, &[&begin, &end, &begin, &end]).await;
}

/// Makes the handlers of a service replay at each wait, as behind a proxy that buffers requests.
async fn stop_streaming(session: &Session, service: &str) {
    let body = r#"--header 'content-type: application/json' --data '{"inactivity_timeout": "0s"}'"#;
    session.check(&[(&format!("curl --fail --request PATCH localhost:9070/services/{service} {body}"), 0, "")]).await;
}

/// All three invocations are queued before the first one starts, however slow the machine is.
async fn send_three_together(session: &Session, target: &str) {
    let steps = [
        ("abide limits pause service:Preview", 0, ""),
        (&format!("for _ in 1 2 3; do abide call {target} --send; done"), 0, ""),
        ("abide limits resume service:Preview", 0, ""),
    ];
    session.check(&steps).await;
}

/// Compares the count of failures, which leaves out cancellations.
async fn assert_alerts(session: &Session, service: &str, count: usize) {
    let sum = format!(r#"/^abide_handler_failures_total.*"{service}"/ {{ sum += $NF }} END {{ print sum + 0 }}"#);
    session.check(&[(&format!("curl localhost:9090/metrics | awk '{sum}'"), 0, &count.to_string())]).await;
}

async fn await_count(session: &Session, target: &str, condition: &str, count: usize) {
    let query = format!("select count(*) as found from sys_invocation where target = '{target}' and {condition}");
    session.check(&[(&format!(r#"abide sql "{query}" --json"#), 0, &format!(r#"{{"found":{count}}}"#))]).await;
}

/// Compares the effects that contain `word`, in their order. The SDKs format JSON differently, so spaces are ignored.
async fn assert_effects(session: &Session, word: &str, expected: &[&str]) {
    let command = format!(r#"abide call Providers/effects '"{word}"' | tr -d ' \n'"#);
    session.check(&[(&command, 0, &format!("{expected:?}").replace(' ', ""))]).await;
}
