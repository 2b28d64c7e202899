//! Describes a chain of waiting invocations in one sentence. Start at [`sentence`].

use abide_terminal::{count, duration};
use jiff::Timestamp;

use super::waiting::{Cause, Chain, ChainEnd, Link};

/// One sentence, such as `Shop/order waits for the result of Payment/charge (inv_…), which is paused.`
pub(super) fn sentence(chain: &Chain) -> String {
    at(chain, Timestamp::now())
}

fn at(chain: &Chain, now: Timestamp) -> String {
    let mut text = String::new();
    for (index, link) in chain.links.iter().enumerate() {
        if index == 0 {
            text.push_str(&link.target);
        } else {
            text.push_str(", which");
        }
        text.push(' ');
        text.push_str(&clause(&link.cause, now));
        if let Some(next) = link.cause.next() {
            text.push_str(&named(chain, next));
        }
    }
    match chain.end {
        ChainEnd::Cause => {
            // The message of a failure ends as its author wrote it.
            if let Some(failure) = chain.links.last().and_then(|link| link.cause.failure()) {
                text.push_str(". Last failure: ");
                text.push_str(failure);
                return text;
            }
        }
        ChainEnd::Deadlock => text.push_str(": a deadlock"),
        ChainEnd::Cut => text.push_str(", which waits for further invocations"),
    }
    text.push('.');
    text
}

/// The invocation with its target, if the chain has it.
fn named(chain: &Chain, id: &str) -> String {
    match chain.links.iter().find(|link| link.id == id) {
        Some(Link { target, .. }) => format!("{target} ({id})"),
        None => id.to_owned(),
    }
}

/// The part of the sentence after its subject. The name of the next invocation follows.
fn clause(cause: &Cause, now: Timestamp) -> String {
    match cause {
        Cause::Holder { key, .. } => format!("waits for the key '{key}', held by "),
        Cause::Queue { key, ahead: 0 } => format!("is next in the queue of the key '{key}'"),
        Cause::Queue { key, ahead } => format!(
            "waits behind {} of the key '{key}'",
            count(*ahead, "other invocation")
        ),
        Cause::Limit {
            pattern: Some(pattern),
        } => format!("waits for the limits of '{pattern}'"),
        Cause::Limit { pattern: None } => "waits for a free slot".to_owned(),
        Cause::Callee { .. } => "waits for the result of ".to_owned(),
        Cause::Sleep { until } => format!("sleeps and continues {}", when(*until, now)),
        Cause::Scheduled { until } => format!("is scheduled to start {}", when(*until, now)),
        Cause::Promise { name } => format!("waits for the promise '{name}'"),
        Cause::Signal => "waits for an awakeable or a signal from another program".to_owned(),
        Cause::Step { name } => format!("waits for the result of '{name}'"),
        Cause::Working { name } => format!("runs the step '{name}'"),
        Cause::Retry { is_limited: true, .. } => {
            "keeps failing and waits for its turn: many invocations of this handler fail, so it gets a limited share of attempts"
                .to_owned()
        }
        Cause::Retry { until, .. } => {
            format!("keeps failing and tries again {}", when(*until, now))
        }
        Cause::Paused { .. } => "is paused".to_owned(),
        Cause::Running => "is running".to_owned(),
        Cause::Ready => "is about to start".to_owned(),
        Cause::Completed => "has completed".to_owned(),
    }
}

fn when(until: Option<Timestamp>, now: Timestamp) -> String {
    let left = until.map_or(0, |until| until.as_millisecond() - now.as_millisecond());
    match u64::try_from(left).unwrap_or(0) {
        0..1000 => "now".to_owned(),
        left => format!("in {}", duration(left)),
    }
}

/// What the user can do about the end of the chain.
pub(super) fn advice(chain: &Chain) -> Option<String> {
    let Link { id, cause, .. } = chain.links.last()?;
    if chain.end == ChainEnd::Deadlock {
        return Some(format!("run `abide invocations cancel {id}` to end it"));
    }
    if chain.end == ChainEnd::Cut {
        return Some(format!("run `abide invocations why {id}` to continue"));
    }
    match cause {
        Cause::Paused { .. } => Some(format!(
            "run `abide invocations resume {id}` to continue it"
        )),
        Cause::Limit { pattern: Some(_) } => {
            Some("run `abide limits` to see all rules and what waits for them".to_owned())
        }
        Cause::Retry { .. } => Some(format!(
            "fix the service, then run `abide invocations resume {id}` to try again now"
        )),
        Cause::Completed => Some(format!(
            "run `abide invocations show {id}` to see its steps"
        )),
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    /// Compares the sentence and the advice. The invocations are named `inv_0`, `inv_1` and so on.
    fn check(causes: Vec<Cause>, end: ChainEnd, expected: Expect) {
        let links = causes.into_iter().enumerate().map(|(index, cause)| Link {
            id: format!("inv_{index}"),
            target: format!("Service{index}/run"),
            cause,
        });
        let chain = Chain {
            links: links.collect(),
            end,
        };
        let now = Timestamp::from_second(100).unwrap();
        let advice = advice(&chain).unwrap_or_default();
        expected.assert_eq(&format!("{}\n{advice}\n", at(&chain, now)));
    }

    #[test]
    fn a_chain_ends_with_what_has_to_happen_first() {
        let holder = Cause::Holder {
            key: "a".to_owned(),
            next: "inv_1".to_owned(),
        };
        let callee = Cause::Callee {
            next: "inv_2".to_owned(),
        };
        let retry = Cause::Retry {
            until: Timestamp::from_second(105).ok(),
            failure: "[500] no money".to_owned(),
            is_limited: false,
        };
        check(
            vec![holder, callee, retry],
            ChainEnd::Cause,
            expect![[r#"
                Service0/run waits for the key 'a', held by Service1/run (inv_1), which waits for the result of Service2/run (inv_2), which keeps failing and tries again in 5s. Last failure: [500] no money
                fix the service, then run `abide invocations resume inv_2` to try again now
            "#]],
        );
    }

    #[test]
    fn invocations_that_wait_for_each_other_are_a_deadlock() {
        let wait = |next: &str| Cause::Callee {
            next: next.to_owned(),
        };
        check(
            vec![wait("inv_1"), wait("inv_0")],
            ChainEnd::Deadlock,
            expect![[r#"
                Service0/run waits for the result of Service1/run (inv_1), which waits for the result of Service0/run (inv_0): a deadlock.
                run `abide invocations cancel inv_1` to end it
            "#]],
        );
    }

    #[test]
    fn a_sleep_shows_its_end() {
        let until = Timestamp::from_second(3700).ok();
        check(
            vec![Cause::Sleep { until }],
            ChainEnd::Cause,
            expect![[r#"
                Service0/run sleeps and continues in 1h 0m.

            "#]],
        );
    }
}
