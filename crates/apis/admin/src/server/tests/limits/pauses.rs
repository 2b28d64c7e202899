//! A pause changes no limit. The tests send the requests of `abide limits`, and read the stored rules as a leader does.

use abide_metadata::keys;
use abide_schema::RuleBook;
use abide_types::Timestamp;
use serde_json::{Value, json};

use crate::server::tests::{Api, api};

const END_OF_PAUSE: &str = "2200-01-01T00:00:00Z";
const END_OF_PAUSE_MS: u64 = 7_258_118_400_000;
const BEFORE_THE_END: Timestamp = Timestamp(0);
const AFTER_THE_END: Timestamp = Timestamp(u64::MAX);

/// A wider pattern, and a subject that it matches.
type Patterns = (&'static str, &'static str);

const TENANT: Patterns = ("*", "a");
const KINDS: [Patterns; 6] = [
    TENANT,
    ("a/*", "a/k"),
    ("*/k/*", "a/k/z"),
    ("key:S/*", "key:S/k"),
    ("key:S@a/*", "key:S@a/k"),
    ("client:*", "client:shop"),
];

/// Runs commands such as `all limit-1, pause`. Those that begin with `all` change the wider rule.
async fn run(api: &Api, (wider, subject): Patterns, script: &str) -> RuleBook {
    for command in script.split(", ") {
        let (pattern, verb) = command.strip_prefix("all ").map_or((subject, command), |verb| (wider, verb));
        let mut rule = match verb {
            "limit-1" => json!({"limits": {"concurrency": 1}}),
            "limit-2" => json!({"limits": {"concurrency": 2}}),
            "exempt" => json!({"limits": {"concurrency": null}}),
            "describe" => json!({"limits": {}, "description": "noisy"}),
            "pause" => json!({"paused": true}),
            "pause-until" => json!({"closed_until": END_OF_PAUSE}),
            "resume" => json!({"paused": false, "closed_until": null}),
            _ => panic!("unknown command: {command}"),
        };
        rule["pattern"] = pattern.into();
        let (status, body) = api.ask("PATCH", "/limits/rules?force=true", Value::Array(vec![rule])).await;
        assert_eq!(status, 200, "{command}: {body}");
    }
    let (_, stored) = api.context.engine.read_document(keys::LIMITS).await.unwrap();
    RuleBook::from_json(&stored).unwrap()
}

/// Such as `limit 1, paused`.
fn effect(book: &RuleBook, subject: &str) -> String {
    let limit = book.limiting_rule(subject).and_then(|(_, rule)| rule.limits.concurrency);
    let limit = limit.map_or("unlimited".to_owned(), |limit| format!("limit {limit}"));
    match book.pausing_rule(subject) {
        Some((_, rule)) if rule.limits.is_closed(AFTER_THE_END) => format!("{limit}, paused"),
        Some((_, rule)) if rule.limits.is_closed(BEFORE_THE_END) => format!("{limit}, paused for a time"),
        _ => limit,
    }
}

#[tokio::test]
async fn a_pause_changes_no_limit_of_any_kind_of_subject() {
    // The commands, their effect on the subject, and the number of stored rules.
    let table = [
        ("pause", "limit 1, paused", 2),
        ("resume", "limit 1", 1),
        ("pause-until", "limit 1, paused for a time", 2),
        ("pause-until, all limit-2", "limit 2, paused for a time", 2),
        ("pause, pause-until, pause, describe, resume, resume", "limit 1", 1),
        ("exempt, pause, pause-until, describe, resume, resume", "unlimited", 2),
        ("exempt, pause-until", "unlimited, paused for a time", 2),
        ("pause, limit-2", "limit 2, paused", 2),
        ("pause, limit-2, resume", "limit 2", 2),
        ("pause, exempt, resume", "unlimited", 2),
        ("limit-2, pause, exempt, resume", "unlimited", 2),
        ("all pause, pause-until", "limit 1, paused", 2),
        ("all pause, resume", "limit 1", 2),
        ("all pause, resume, all resume, all pause", "limit 1, paused", 1),
        ("all pause, pause, all resume", "limit 1, paused", 2),
    ];
    for (script, expected, count) in table {
        let api = api();
        for patterns @ (wider, subject) in KINDS {
            let book = run(&api, patterns, &format!("all limit-1, {script}")).await;
            assert_eq!(effect(&book, subject), expected, "{subject}: {script}");
            let stored = book.rules().filter(|(pattern, _)| [wider, subject].contains(&pattern.as_str()));
            assert_eq!(stored.count(), count, "{subject}: {script}");
        }
    }
}

#[tokio::test]
async fn the_next_change_deletes_the_rules_that_ended_pauses_have_created() {
    let api = api();
    let ended = |mark: Option<&str>| json!({"closed_until": 1, "pause_mark": mark, "version": 1, "modified_at": 0});
    let rules = json!({"a": ended(Some("inherits")), "released": ended(None), "vip": ended(Some("exempt"))});
    let stored = json!({"version": 1, "rules": rules}).to_string();
    api.context.engine.write_document(keys::LIMITS, 0, stored.into_bytes()).await.unwrap();
    let book = run(&api, TENANT, "all limit-1").await;
    let patterns: Vec<&str> = book.rules().map(|(pattern, _)| pattern.as_str()).collect();
    assert_eq!(patterns, ["*", "released", "vip"]);
}

#[tokio::test]
async fn stored_rules_without_a_mark_keep_their_meaning() {
    // The rule as release 0.6 has stored it, the commands, and their effect.
    let table = [
        (json!({"closed_until": END_OF_PAUSE_MS}), "all describe", "unlimited, paused for a time"),
        (json!({"paused": true}), "resume", "limit 1"),
        (json!({"closed_until": END_OF_PAUSE_MS}), "pause, resume", "limit 1"),
        (json!({}), "pause, resume", "unlimited"),
        (json!({"paused": true}), "exempt, resume", "unlimited"),
    ];
    for (mut rule, script, expected) in table {
        let api = api();
        rule["version"] = 1.into();
        rule["modified_at"] = 0.into();
        let wider = json!({"concurrency": 1, "version": 1, "modified_at": 0});
        let stored = json!({"version": 1, "rules": {"*": wider, "a": rule}}).to_string();
        api.context.engine.write_document(keys::LIMITS, 0, stored.into_bytes()).await.unwrap();
        let book = run(&api, TENANT, script).await;
        assert_eq!(effect(&book, "a"), expected, "{rule}; {script}");
    }
}
