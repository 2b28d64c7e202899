//! Describes a chain of waiting invocations in one sentence. Start at [`sentence`].

use abide_admin_types::waiting::{Advice, Chain, Link};
use abide_journal_check::rescue_advice;
use abide_terminal::{count, duration, inline, one_line};
use jiff::Timestamp;

use crate::format::millis_between;
use crate::incidents::{KEEP_ALIVE_ADVICE, TIMEOUT_ADVICE};
use crate::messages::is_mismatch;

/// The length at which the sentence about a differing step is cut. It contains the names of two steps.
const MISMATCH_CHARACTERS_MAX: usize = 400;

/// One sentence, such as `Shop/order waits for the result of Payment/charge (inv_…), which is paused.`
pub(crate) fn sentence(chain: &Chain, now: Timestamp) -> String {
    let mut text = String::new();
    for (index, link) in chain.links.iter().enumerate() {
        if index == 0 {
            text.push_str(&inline(&link.target));
        } else {
            text.push_str(", which");
        }
        text.push(' ');
        text.push_str(&clause(link, now));
        if link.next.is_none() && link.held == Some(true) {
            text.push_str(", and does not start until the attempt from before a move or restart has finished its step");
        }
        if let Some(successor) = &link.restarted_as {
            text.push_str(&format!(", and was restarted as {successor}"));
        } else if link.dismissed == Some(true) {
            text.push_str(", and its failure was dismissed");
        }
        if link.abandoned == Some(true) {
            text.push_str("; a caller has awaited it and has ended or gone on without it, and may have compensated");
        }
        if link.cancelling == Some(true) {
            text.push_str(match &*link.waits_for {
                "run" | "running" => "; its cancellation waits for the end of the step",
                _ => "; its cancellation waits for its next attempt, which can still run its code",
            });
        }
        if let Some(next) = &link.next {
            text.push_str(&named(chain, next));
        }
        if let Some(timeout) = link.timeout_at {
            let timeout = format!("or times out {}", when(Some(timeout.0), now));
            // The sentence continues with the next invocation.
            text.push_str(&if link.next.is_some() { format!(" ({timeout})") } else { format!(", {timeout}") });
        }
    }
    let failure = chain.links.last().and_then(|link| link.failure.as_ref());
    match (&*chain.end, failure) {
        ("deadlock", _) => text + ": a deadlock.",
        ("cut", _) => text + ", which waits for further invocations.",
        // The message of a failure ends as its author wrote it.
        (_, Some(failure)) => format!("{text}. Last failure: {failure}"),
        (_, None) if !chain.complete => text + ". It awaits too many invocations to examine all of them.",
        (_, None) => text + ".",
    }
}

/// The invocation with its target, if the chain has it.
fn named(chain: &Chain, id: &str) -> String {
    match chain.links.iter().find(|link| link.id == id) {
        Some(Link { target, .. }) => format!("{} ({id})", inline(target)),
        None => id.to_owned(),
    }
}

/// The part of the sentence after its subject. The name of the next invocation follows.
fn clause(link: &Link, now: Timestamp) -> String {
    let [key, name] = [&link.key, &link.name].map(|text| inline(text.as_deref().unwrap_or_default()));
    let when = when(link.until.map(|at| at.0), now);
    let attempts = link.failed_attempts.map(|number| count(number as usize, "failed attempt"));
    let again = attempts.map(|attempts| format!(" again after {attempts}")).unwrap_or_default();
    match &*link.waits_for {
        "key" => format!("waits for the key '{key}', held by "),
        "queue" => match link.ahead.unwrap_or_default() {
            0 => format!("is next in the queue of the key '{key}'"),
            ahead => format!("waits behind {} of the key '{key}'", count(ahead, "other invocation")),
        },
        "limit" => match (&link.rule, &link.runners) {
            (Some(pattern), _) => format!("waits for the limits of '{}'", inline(pattern)),
            (None, Some(runners)) => crate::runners::waits_for(runners, now),
            (None, None) => blocked(link.blocked_by.as_deref()).to_owned(),
        },
        "call" if link.result_lost == Some(true) => {
            "waits in vain, because a recovery has lost the result of ".to_owned()
        }
        "call" => "waits for the result of ".to_owned(),
        "sleep" if link.may_be_timeout == Some(true) => format!(
            "has a timer that ends {when}. Its SDK hides what else it awaits, so that can be the timeout of an awakeable"
        ),
        "sleep" => format!("sleeps and continues {when}"),
        "schedule" => format!("is scheduled to start {when}"),
        "promise" => format!("waits for the promise '{name}'"),
        "signal" if link.awakeables.is_empty() => "waits for a signal from another program".to_owned(),
        "signal" => format!("waits for the awakeable {}", link.awakeables.join(" or ")),
        "step" => format!("waits for the result of '{name}'"),
        "run" => format!("runs the step '{name}'{again}"),
        "retry" if link.retries_limited == Some(true) => {
            "keeps failing and waits for its turn: many invocations of this handler fail, \
             so it gets a limited share of attempts"
                .to_owned()
        }
        "retry" if matches!(link.blocked_by.as_deref(), Some("service" | "capacity" | "slots")) => {
            format!("has failed and {}", blocked(link.blocked_by.as_deref()))
        }
        "retry" => format!("keeps failing and tries again {when}"),
        "paused" => "is paused".to_owned(),
        "running" if link.awaits_connection == Some(true) => {
            "waits for a connection to its deployment, because its node has opened all that it may".to_owned()
        }
        "running" => format!("is running{again}"),
        "ready" => "is about to start".to_owned(),
        "completed" if link.failure.is_some() => "has failed".to_owned(),
        "completed" => "has completed".to_owned(),
        // Of a later version.
        other => format!("waits for: {other}"),
    }
}

/// The scheduler's reason why an attempt does not start.
fn blocked(reason: Option<&str>) -> &'static str {
    match reason {
        Some("cluster-paused") => "waits because the cluster is paused",
        Some("queue-paused") => "waits because the queue of its scope is paused",
        Some("service") => "waits because its service has not yet begun to answer earlier attempts",
        Some("capacity") => "waits because its node is at its capacity",
        Some("runner") => "waits for a runner",
        Some("commit") => "is about to start",
        _ => "waits for a free slot",
    }
}

fn when(until: Option<Timestamp>, now: Timestamp) -> String {
    match until.map_or(0, |until| millis_between(now, until)) {
        0..1000 => "now".to_owned(),
        left => format!("in {}", duration(left)),
    }
}

/// What the user can do about the end of the chain.
pub(crate) fn advice(chain: &Chain) -> Option<String> {
    let link = chain.links.last()?;
    let usual = usual_advice(chain)?;
    // The plan of a repair asks this question itself.
    if link.abandoned != Some(true) || link.waits_for == "completed" {
        return Some(usual);
    }
    Some(format!(
        "run `abide invocations show {id}` to see its caller; if its work is no longer wanted, run \
         `abide invocations cancel {id}`; otherwise {usual}",
        id = link.id
    ))
}

fn usual_advice(chain: &Chain) -> Option<String> {
    let link = chain.links.last()?;
    let run = |command: &str| format!("run `abide invocations {command} {}`", link.id);
    let on_latest = format!("run `abide invocations resume {} --deployment latest --check`", link.id);
    Some(match &chain.advice {
        Some(Advice::Kill) if link.failure.is_some() => {
            format!("it fails before it can react to its cancellation; {} to end it", run("kill"))
        }
        Some(end @ (Advice::Cancel | Advice::Kill)) => format!("{} to end it", run(end.as_str())),
        Some(Advice::Resume) => format!("{} to continue it", run("resume")),
        Some(Advice::ResumeOnLatest) => format!(
            "it is pinned to an old deployment; run `abide deployments move {} --to {} --resume` to move all \
             compatible invocations, or {on_latest} for this one",
            link.deployment.as_ref()?,
            link.latest_deployment.as_ref()?,
        ),
        Some(Advice::Release) => release_advice(link, &on_latest),
        Some(Advice::StartService) => {
            format!("check that its deployment runs, then {} to try again now", run("resume"))
        }
        Some(Advice::RaiseTimeout) => {
            format!("{TIMEOUT_ADVICE} `abide invocations resume {} --deployment latest --check`", link.id)
        }
        Some(Advice::RaiseKeepAlive) => format!("{KEEP_ALIVE_ADVICE} `abide invocations resume {}`", link.id),
        Some(Advice::Restart) if link.failure.as_deref().is_some_and(is_mismatch) => format!(
            "{}; to continue this one, run `abide invocations restart {} --repair --deployment URL`",
            rescue_advice(link.deployment.as_deref().unwrap_or("DEPLOYMENT"), ""),
            link.id
        ),
        Some(Advice::Restart) => format!(
            "remove the cause or register a fix, \
             then run `abide invocations restart {} --repair` to continue it with its callers from the failed steps",
            link.id
        ),
        Some(Advice::StartRunner) => format!(
            "start a runner with `abide run --connect {} -- COMMAND`; `abide runners` lists them",
            link.runners.as_ref()?.name
        ),
        Some(Advice::Wake) => format!("{} to continue it now", run("wake")),
        Some(Advice::CompleteAwakeable) => {
            format!("run `abide invocations complete {} VALUE` to resolve it", link.awakeables.first()?)
        }
        Some(Advice::ChangeRule) => "run `abide limits` to see all rules and what waits for them".to_owned(),
        _ if link.blocked_by.as_deref() == Some("cluster-paused") => {
            "run `abidectl backup resume` to let the cluster call services".to_owned()
        }
        _ if link.awaits_connection == Some(true) => {
            "raise the hard limit on open files of the nodes and restart them; over HTTP/1.1, each attempt needs a connection"
                .to_owned()
        }
        _ if link.may_be_timeout == Some(true) => {
            "ask again when it is suspended, by default a minute after its last step; its SDK then reports its waits"
                .to_owned()
        }
        _ if link.cancelling == Some(true) => format!("{} to end it now, without its compensation", run("kill")),
        _ if chain.end == "cut" => format!("{} to continue", run("why")),
        _ if link.waits_for == "completed" => format!("{} to see its steps", run("show")),
        _ => return None,
    })
}

/// The advice for an invocation that fails on the current deployment.
fn release_advice(link: &Link, on_latest: &str) -> String {
    match (&link.deployment, &link.mismatch) {
        (Some(deployment), Some(mismatch)) => {
            let mismatch = one_line(mismatch, MISMATCH_CHARACTERS_MAX);
            let rescue = rescue_advice(deployment, "");
            format!("{mismatch}; {rescue}; otherwise make the handler deterministic, and {on_latest}")
        }
        (Some(deployment), None) if link.can_roll_back == Some(true) => {
            format!(
                "fix the cause, or undo the release with `abide deployments rollback {deployment}`; then {on_latest}"
            )
        }
        _ => format!("fix the cause, then {on_latest}"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    use super::*;

    /// Compares the sentence and the advice. The invocations are named `inv_0`, `inv_1` and so on.
    fn check(mut links: Value, end: &str, advised: &str, expected: Expect) {
        for (index, link) in links.as_array_mut().unwrap().iter_mut().enumerate() {
            link["id"] = format!("inv_{index}").into();
            link["target"] = format!("Service{index}/run").into();
            link["awakeables"] = json!([]);
            link["actions"] = json!([]);
        }
        let chain = json!({"links": links, "end": end, "complete": true, "advice": advised});
        let chain = serde_json::from_value(chain).unwrap();
        let now = Timestamp::from_second(100).unwrap();
        expected.assert_eq(&format!("{}\n{}\n", sentence(&chain, now), advice(&chain).unwrap()));
    }

    #[test]
    fn a_chain_ends_with_what_has_to_happen_first() {
        check(
            json!([
                {"waits_for": "key", "key": "a", "next": "inv_1"},
                {"waits_for": "call", "next": "inv_2"},
                {"waits_for": "retry", "until": "1970-01-01T00:01:45Z", "failure": "[500] refused"},
            ]),
            "cause",
            "start-service",
            expect![[r#"
                Service0/run waits for the key 'a', held by Service1/run (inv_1), which waits for the result of Service2/run (inv_2), which keeps failing and tries again in 5s. Last failure: [500] refused
                check that its deployment runs, then run `abide invocations resume inv_2` to try again now
            "#]],
        );
    }

    #[test]
    fn a_cancellation_that_waits_for_an_attempt_is_named() {
        check(
            json!([{"waits_for": "retry", "cancelling": true, "failure": "[500] refused"}]),
            "cause",
            "kill",
            expect![[r#"
                Service0/run keeps failing and tries again now; its cancellation waits for its next attempt, which can still run its code. Last failure: [500] refused
                it fails before it can react to its cancellation; run `abide invocations kill inv_0` to end it
            "#]],
        );
    }

    #[test]
    fn the_reason_of_the_scheduler_is_named() {
        check(
            json!([{"waits_for": "limit", "blocked_by": "cluster-paused"}]),
            "cause",
            "",
            expect![[r#"
                Service0/run waits because the cluster is paused.
                run `abidectl backup resume` to let the cluster call services
            "#]],
        );
    }

    #[test]
    fn an_attempt_without_a_connection_is_not_called_running() {
        check(
            json!([{"waits_for": "running", "awaits_connection": true}]),
            "cause",
            "",
            expect![[r#"
                Service0/run waits for a connection to its deployment, because its node has opened all that it may.
                raise the hard limit on open files of the nodes and restart them; over HTTP/1.1, each attempt needs a connection
            "#]],
        );
    }

    #[test]
    fn invocations_that_wait_for_each_other_are_a_deadlock() {
        check(
            json!([{"waits_for": "call", "next": "inv_1"}, {"waits_for": "call", "next": "inv_0"}]),
            "deadlock",
            "cancel",
            expect![[r#"
                Service0/run waits for the result of Service1/run (inv_1), which waits for the result of Service0/run (inv_0): a deadlock.
                run `abide invocations cancel inv_1` to end it
            "#]],
        );
    }

    #[test]
    fn a_rollback_is_advised_only_if_there_is_an_earlier_deployment() {
        for is_possible in [true, false] {
            let link = Link { deployment: Some("dp_1".into()), can_roll_back: Some(is_possible), ..Link::default() };
            let advice = release_advice(&link, "resume it");
            assert_eq!(advice.contains("`abide deployments rollback dp_1`"), is_possible, "{advice}");
        }
    }

    #[test]
    fn a_sleep_shows_its_end() {
        check(
            json!([{"waits_for": "sleep", "until": "1970-01-01T01:01:40Z"}]),
            "cause",
            "wake",
            expect![[r#"
                Service0/run sleeps and continues in 1h 0m.
                run `abide invocations wake inv_0` to continue it now
            "#]],
        );
    }

    #[test]
    fn a_step_that_is_aborted_names_its_attempts_and_the_timeout() {
        check(
            json!([{"waits_for": "run", "name": "export", "failed_attempts": 2, "failure": "[500] inactive"}]),
            "cause",
            "raise-timeout",
            expect![[r#"
                Service0/run runs the step 'export' again after 2 failed attempts. Last failure: [500] inactive
                the abort timeout ends each attempt; raise the handler's `abortTimeout` (Python: `abort_timeout`), register it, and run `abide invocations resume inv_0 --deployment latest --check`
            "#]],
        );
    }

    #[test]
    fn a_chain_ends_with_the_failure_of_a_paused_callee() {
        check(
            json!([{"waits_for": "call", "next": "inv_1"}, {"waits_for": "paused", "failure": "[500] bad row"}]),
            "cause",
            "resume",
            expect![[r#"
                Service0/run waits for the result of Service1/run (inv_1), which is paused. Last failure: [500] bad row
                run `abide invocations resume inv_1` to continue it
            "#]],
        );
    }
}
