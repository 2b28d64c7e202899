//! `abide limits`: shows and changes the rules that limit when attempts start. Start at [`run`].

use abide_admin_types::error::ErrorCode;
use abide_input::number;
use abide_input::text::shell_word;
use abide_terminal::{duration, inline, json_lines, note, or_dash, table};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::{Cli, Limits, LimitsCommand as Command, SetLimit, Subject};
use crate::failure::{Failure, confirm};
use crate::format::ago;
use crate::messages;
use crate::server::{Server, decode};

const QUERY: &str = "select * from sys_rules order by pattern";

/// Runs `abide limits`.
pub(crate) async fn run(server: &Server, options: &Limits, cli: &Cli) -> Result<String, Failure> {
    match options.command.as_ref().unwrap_or(&Command::List) {
        Command::List if cli.json => Ok(json_lines(server.rows::<Value>(QUERY).await?)),
        Command::List => Ok(list(&server.rows(QUERY).await?)),
        Command::Set(options) => {
            let changed = change(server, &settings(options)?, options.force).await.map_err(offer_force)?;
            let stored = limits(&Rule::of(&changed), Timestamp::now());
            let text = format!("{} changed: {stored}", named(&pattern(&options.subject)?));
            Ok(done(changed, text, cli))
        }
        Command::Pause { subject, until, note, force } => {
            let subject = &pattern(subject)?;
            let mut rule = match until {
                Some(until) => json!({ "pattern": subject, "closed_until": until }),
                None => json!({ "pattern": subject, "paused": true }),
            };
            if let Some(note) = note {
                rule["description"] = note.clone().into();
            }
            let paused = change(server, &rule, *force).await.map_err(offer_force)?;
            let stored = Rule::of(&paused);
            if stored.paused && until.is_some() {
                note!("warning: an earlier pause has no end, and lasts until you run `{}`", resume_command(subject));
            }
            let text = match until.filter(|_| !stored.paused) {
                Some(until) => format!("{} paused until {}", named(subject), moment(until)),
                None => format!("{} paused", named(subject)),
            };
            Ok(done(paused, text, cli))
        }
        Command::Resume { subject } => {
            let subject = &pattern(subject)?;
            let rule = json!({ "pattern": subject, "paused": false, "closed_until": null });
            let resumed = change(server, &rule, false).await?;
            warn_of_other_pauses(server, subject).await;
            Ok(done(resumed, format!("{} resumed", named(subject)), cli))
        }
        Command::Delete { subject } => delete(server, &pattern(subject)?, cli).await,
    }
}

/// The rules that pause their subjects now. They only add to other output, so a failed query is only reported.
pub(crate) async fn pauses(server: &Server) -> Vec<Rule> {
    let mut rules: Vec<Rule> = server.rows(QUERY).await.unwrap_or_else(|failure| {
        server.warn(&format!("cannot read the pauses: {failure}"));
        Vec::new()
    });
    rules.retain(|rule| !rule.disabled && (rule.paused || rule.closed_until > Some(Timestamp::now())));
    rules
}

/// The command that ends the pause of a subject.
pub(crate) fn resume_command(subject: &str) -> String {
    let separator = if subject.starts_with('-') { "-- " } else { "" };
    format!("abide limits resume {separator}{}", inline(&shell_word(subject)))
}

/// The subject as the server names it: `key:Cart/1` in the scope `acme` is `key:Cart@acme/1`.
fn pattern(Subject { subject, scope }: &Subject) -> Result<String, Failure> {
    let Some(scope) = scope else {
        return Ok(subject.clone());
    };
    match KeyPattern::parse(subject) {
        Some(KeyPattern { service, scope: None, key }) => Ok(format!("key:{service}@{scope}/{key}")),
        _ => Err(Failure::Usage {
            message: format!("cannot use `--scope` with the subject '{}'", inline(subject)),
            hint: format!("use `key:SERVICE/KEY` or `key:SERVICE/*`, or the subject `{scope}` for the whole scope"),
        }),
    }
}

/// The parts of a subject such as `key:Cart@acme/1`.
struct KeyPattern<'a> {
    service: &'a str,
    scope: Option<&'a str>,
    key: &'a str,
}

impl<'a> KeyPattern<'a> {
    fn parse(subject: &'a str) -> Option<Self> {
        let (service, key) = subject.strip_prefix("key:")?.split_once('/')?;
        Some(match service.split_once('@') {
            Some((service, scope)) => Self { service, scope: Some(scope), key },
            None => Self { service, scope: None, key },
        })
    }
}

/// A key can have a rule with a scope and one without. Both apply, so resuming one can leave the key paused.
async fn warn_of_other_pauses(server: &Server, subject: &str) {
    let Some(resumed) = KeyPattern::parse(subject) else {
        return;
    };
    let overlaps = |other: KeyPattern<'_>| {
        other.service == resumed.service
            && other.scope.is_some() != resumed.scope.is_some()
            && (other.key == resumed.key || [other.key, resumed.key].contains(&"*"))
    };
    for rule in pauses(server).await {
        if KeyPattern::parse(&rule.pattern).is_some_and(overlaps) {
            note!("warning: {} is still paused; resume that subject too", inline(&rule.pattern));
        }
    }
}

/// The subject with its kind, which a scope does not show.
pub(crate) fn named(subject: &str) -> String {
    if subject.contains(':') { inline(subject) } else { format!("scope {}", inline(subject)) }
}

/// Such as `2027-01-31T13:30:00Z (Sun 14:30 CET, in 2h 5m)`, so that the user sees how a time was read.
fn moment(at: Timestamp) -> String {
    let local = at.to_zoned_datetime(TimeZone::system());
    let millis = at.as_millisecond() - Timestamp::now().as_millisecond();
    // A duration was measured from the start of the command.
    let distance = duration(millis.unsigned_abs() + 500);
    let distance = if millis < 0 { format!("{distance} ago") } else { format!("in {distance}") };
    format!("{at:.0} ({}, {distance})", local.strftime("%a %H:%M %Z"))
}

/// Creates or changes a rule. Returns it.
async fn change(server: &Server, rule: &Value, force: bool) -> Result<Value, Failure> {
    let body = json!([rule]);
    let path = if force { "/limits/rules?force=true" } else { "/limits/rules" };
    let changed = server.admin(Method::PATCH, path, Some(&body));
    let mut rules: Vec<Value> = decode(changed.await.map_err(advise)?).await?;
    Ok(rules.pop().unwrap_or_default())
}

fn offer_force(failure: Failure) -> Failure {
    if !failure.has_code(ErrorCode::UnknownSubject) {
        return failure;
    }
    failure.advise(409, "correct the subject, or add `--force` if you mean this one")
}

async fn delete(server: &Server, subject: &str, cli: &Cli) -> Result<String, Failure> {
    let plan = format!("the rule for '{subject}' will be deleted");
    confirm(&[plan], cli.yes)?;
    let body = json!([{ "pattern": subject }]);
    let deleted = server.admin(Method::POST, "/limits/rules/bulk-delete", Some(&body));
    let deleted: Vec<String> = decode(deleted.await.map_err(advise)?).await?;
    if deleted.is_empty() {
        Err(Failure::NotFound {
            what: format!("rule for '{subject}'"),
            hint: "run `abide limits` to see all rules".to_owned(),
        })
    } else {
        Ok(String::new())
    }
}

fn advise(failure: Failure) -> Failure {
    if messages::field_in(&failure.to_string(), &[]) != Some("pattern") {
        return failure;
    }
    failure.advise(
        422,
        "use a subject such as `service:Shop`, `service:Shop/order`, `key:Shop/ada`, \
         `client:shop` or the name of a scope",
    )
}

fn done(response: Value, text: String, cli: &Cli) -> String {
    if cli.json { json_lines([response]) } else { format!("{text}\n") }
}

/// The request for `abide limits set`.
fn settings(options: &SetLimit) -> Result<Value, Failure> {
    let mut rule = json!({ "pattern": pattern(&options.subject)?, "limits": {} });
    let limits = &mut rule["limits"];
    for (name, count) in [("concurrency", &options.concurrency), ("burst", &options.burst)] {
        if let Some(count) = count {
            limits[name] = match count.as_str() {
                "none" => Value::Null,
                count => count_of(name, count)?.into(),
            };
        }
    }
    if let Some(rate) = &options.rate {
        limits["rate"] = match rate.as_str() {
            "none" => Value::Null,
            rate => rate.into(),
        };
        if rate == "none" {
            // A burst without a rate would be an error.
            limits["burst"] = Value::Null;
        }
    }
    if let Some(counts) = options.count_callbacks {
        rule["count_callbacks"] = counts.into();
    }
    if let Some(priority) = options.priority {
        rule["priority"] = priority.into();
    }
    if let Some(description) = &options.description {
        rule["description"] = description.clone().into();
    }
    Ok(rule)
}

fn count_of(name: &str, text: &str) -> Result<u32, Failure> {
    number::positive(text).map_err(|hint| Failure::Usage {
        message: format!("invalid {name} '{text}'"),
        hint: format!("{hint}, or use `none`"),
    })
}

/// A row of `sys_rules`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Rule {
    pub(crate) pattern: String,
    concurrency: Option<u32>,
    rate: Option<String>,
    burst: Option<u32>,
    priority: Option<u32>,
    count_callbacks: bool,
    paused: bool,
    closed_until: Option<Timestamp>,
    inherits: bool,
    disabled: bool,
    num_running: u64,
    num_waiting: u64,
    waiting_since: Option<Timestamp>,
    description: Option<String>,
}

impl Rule {
    /// Such as `the pause of service:Shop until 2027-01-31T09:00:00Z (the database is down)`.
    pub(crate) fn describe_pause(&self) -> String {
        let mut text = format!("the pause of {}", named(&self.pattern));
        if let Some(until) = self.closed_until.filter(|_| !self.paused) {
            text += &format!(" until {until:.0}");
        }
        if let Some(description) = &self.description {
            text += &format!(" ({})", inline(description));
        }
        text
    }

    /// The rule in a response, which has its limits in an object.
    fn of(response: &Value) -> Self {
        let mut fields = response.clone();
        for (name, limit) in response["limits"].as_object().into_iter().flatten() {
            fields[name] = limit.clone();
        }
        serde_json::from_value(fields).unwrap_or_default()
    }
}

fn list(rules: &[Rule]) -> String {
    if rules.is_empty() {
        note!("there are no rules yet; create one with `abide limits set`");
        return String::new();
    }
    let now = Timestamp::now();
    let rows = rules.iter().map(|rule| {
        let waiting = rule.waiting_since.map(|at| format!("{}, {}", rule.num_waiting, ago(at)));
        vec![
            rule.pattern.clone(),
            limits(rule, now),
            rule.num_running.to_string(),
            waiting.unwrap_or_else(|| rule.num_waiting.to_string()),
            or_dash(rule.description.as_deref()),
        ]
    });
    let header = ["SUBJECT", "LIMITS", "RUNNING", "WAITING", "DESCRIPTION"];
    table(&header, rows)
}

/// Such as `3 at once, 100/second`.
fn limits(rule: &Rule, now: Timestamp) -> String {
    let closed = rule.closed_until.filter(|until| now < *until);
    let limits = [
        rule.disabled.then(|| "disabled".to_owned()),
        rule.paused.then(|| "paused".to_owned()),
        closed.map(|until| format!("paused until {until:.0}")),
        rule.inherits.then(|| "inherits its limits".to_owned()),
        rule.concurrency.map(|count| format!("{count} at once")),
        rule.count_callbacks.then(|| "counts callbacks".to_owned()),
        rule.rate.clone(),
        rule.burst.map(|burst| format!("burst {burst}")),
        rule.priority.filter(|priority| *priority > 0).map(|seconds| format!("priority {seconds}s")),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    if limits.is_empty() { "none".to_owned() } else { limits.join(", ") }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn set(concurrency: Option<&str>, rate: Option<&str>) -> Result<Value, Failure> {
        settings(&SetLimit {
            subject: Subject { subject: "s".to_owned(), scope: None },
            force: false,
            concurrency: concurrency.map(str::to_owned),
            rate: rate.map(str::to_owned),
            burst: None,
            priority: None,
            count_callbacks: None,
            description: None,
        })
    }

    #[test]
    fn a_changed_rule_is_shown_as_it_is_stored() {
        let rule = Rule::of(&json!({"limits": {"rate": "1/second", "concurrency": 3}, "paused": true}));
        assert_eq!(limits(&rule, Timestamp::now()), "paused, 3 at once, 1/second");
    }

    #[test]
    fn options_that_are_not_given_are_not_sent() {
        let table = [
            (None, Some("5/s"), json!({ "rate": "5/s" })),
            (Some("3"), None, json!({ "concurrency": 3 })),
            (Some("none"), Some("none"), json!({ "concurrency": null, "rate": null, "burst": null })),
        ];
        for (concurrency, rate, limits) in table {
            assert_eq!(set(concurrency, rate).unwrap()["limits"], limits);
        }
        assert!(set(Some("0"), None).is_err());
    }
}
