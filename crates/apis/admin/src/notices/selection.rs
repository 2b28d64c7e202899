//! Decides which incidents the next call of the incident handler reports. Start at [`select`], a pure function.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_admin_types::incidents::{Incident, Kind};
use abide_metadata::{IncidentCall, IncidentHandler, ReportedIncident};
use abide_types::Timestamp;

/// Retries mend most failures. Invocations that have retried or waited for this long need a person.
const STUCK_AFTER: Duration = Duration::from_mins(5);
/// A failure reaches its callers within this time, so that one call reports them together.
const SPREAD_WITHIN: Duration = Duration::from_secs(5);
/// The least time between two calls.
const CALL_AFTER: Duration = Duration::from_mins(1);
/// The most calls within [`REMEMBERED_FOR`] that name the same handler. An outage can have new causes all the time.
const CALLS_OF_HANDLER_MAX: usize = 3;
/// How long a call is remembered, and an incident that has ended.
const REMEMBERED_FOR: Duration = Duration::from_hours(1);

/// Returns the incidents to report now, and notes them in `stored`. `is_complete` says that `open` lacks none.
pub(super) fn select<'a>(
    stored: &mut IncidentHandler,
    open: &'a [Incident],
    is_complete: bool,
    now: Timestamp,
) -> Vec<&'a Incident> {
    let has_passed = |time: Duration, since: u64| Timestamp(since).plus(time) <= now;
    follow(stored, open, is_complete, now);
    stored.calls.retain(|call| !has_passed(REMEMBERED_FOR, call.at));
    if stored.calls.last().is_some_and(|call| !has_passed(CALL_AFTER, call.at)) {
        return Vec::new();
    }
    let is_due = |incident: &Incident| {
        incident.kind == Kind::Failed || incident.paused > 0 || has_passed(STUCK_AFTER, began_at(incident))
    };
    let may_be_named = |incident: &Incident| {
        let handler = handler_of(incident);
        stored.calls.iter().filter(|call| call.handlers.contains(&handler)).count() < CALLS_OF_HANDLER_MAX
    };
    let unreported = open.iter().filter(|incident| !stored.reported.contains_key(&name_of(incident)));
    let new = Vec::from_iter(unreported.filter(|incident| is_due(incident) && may_be_named(incident)));
    if !new.iter().any(|incident| has_passed(SPREAD_WITHIN, began_at(incident))) {
        return Vec::new();
    }
    let reported = ReportedIncident { at: now.0, absent_since: None };
    stored.reported.extend(new.iter().map(|incident| (name_of(incident), reported)));
    stored.calls.push(IncidentCall { at: now.0, handlers: new.iter().map(|incident| handler_of(incident)).collect() });
    new
}

/// Forgets the reported incidents that have ended.
///
/// An incident also vanishes while a new leader has not retried its invocations yet. When it returns, only the age of
/// its invocations tells it from a new one with the same id.
fn follow(stored: &mut IncidentHandler, open: &[Incident], is_complete: bool, now: Timestamp) {
    let mut names = BTreeSet::new();
    for incident in open {
        let name = name_of(incident);
        if let Some(reported) = stored.reported.get_mut(&name)
            && reported.absent_since.take().is_some()
            && reported.at < began_at(incident)
        {
            stored.reported.remove(&name);
        }
        names.insert(name);
    }
    if is_complete {
        stored.reported.retain(|name, reported| {
            names.contains(name) || now < Timestamp(*reported.absent_since.get_or_insert(now.0)).plus(REMEMBERED_FOR)
        });
    }
}

/// `Service/handler`.
pub(super) fn handler_of(incident: &Incident) -> String {
    format!("{}/{}", incident.service, incident.handler)
}

/// The id. The incidents that have none count as one for each handler and kind.
fn name_of(incident: &Incident) -> String {
    incident.id.clone().unwrap_or_else(|| format!("{} {}", incident.kind.as_str(), handler_of(incident)))
}

fn began_at(incident: &Incident) -> u64 {
    u64::try_from(incident.since.0.as_millisecond()).unwrap_or_default()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_admin_types::Time;

    use super::*;

    /// `kind:handler:id:since`, with the time in seconds. A dash stands for no id.
    fn incident(word: &str) -> Incident {
        let [kind, handler, id, since] = Vec::from_iter(word.split(':'))[..] else { panic!("{word}") };
        Incident {
            id: (id != "-").then(|| id.to_owned()),
            kind: if kind == "failed" { Kind::Failed } else { Kind::Stuck },
            handler: handler.to_owned(),
            paused: u64::from(kind == "paused"),
            since: Time(jiff::Timestamp::from_second(since.parse().unwrap()).unwrap()),
            ..Incident::default()
        }
    }

    /// Each line has a second, the open incidents, and after an arrow the reported ids. `?` marks incomplete counts.
    #[track_caller]
    fn check(script: &str) {
        let mut stored = IncidentHandler::default();
        for line in script.lines().map(str::trim) {
            let (look, expected) = line.split_once(" -> ").unwrap_or((line, ""));
            let mut words = look.split_whitespace();
            let now = Timestamp(words.next().unwrap().parse::<u64>().unwrap() * 1000);
            let open = Vec::from_iter(words.filter(|word| *word != "?").map(incident));
            let new = select(&mut stored, &open, !look.contains('?'), now);
            let ids = Vec::from_iter(new.iter().map(|incident| incident.id.as_deref().unwrap_or("-")));
            assert_eq!(ids.join(" "), expected, "{line}");
        }
    }

    #[test]
    fn a_callee_and_its_caller_are_reported_together_and_once() {
        check(
            "101 failed:pay:a:100
             111 failed:pay:a:100 failed:order:b:110 -> a b
             500 failed:pay:a:100 failed:order:b:110",
        );
    }

    #[test]
    fn retries_are_reported_after_five_minutes_and_not_again_when_they_pause() {
        check(
            "399 retrying:pay:a:100
             400 retrying:pay:a:100 -> a
             3700 paused:pay:a:3690 paused:ship:b:3690 -> b",
        );
    }

    #[test]
    fn an_incident_that_a_failover_hides_is_not_new() {
        check(
            "400 retrying:pay:a:100 failed:ship:b:100 -> a b
             500 ?
             510 failed:ship:b:505
             900 retrying:pay:a:100 failed:ship:b:505",
        );
    }

    #[test]
    fn a_cause_that_returns_after_its_repair_is_new() {
        check(
            "110 failed:pay:a:100 -> a
             200
             310 failed:pay:a:300 -> a",
        );
    }

    #[test]
    fn new_causes_wait_for_a_minute_and_a_handler_is_named_three_times_an_hour() {
        check(
            "110 failed:pay:a:100 -> a
             130 failed:pay:b:120
             170 failed:pay:b:120 failed:pay:-:130 -> b -
             230 failed:pay:c:180 failed:pay:-:130 -> c
             300 failed:pay:d:240 failed:ship:e:240 -> e
             3700 failed:pay:d:240
             3710 failed:pay:d:240 -> d",
        );
    }

    #[test]
    fn an_incident_is_forgotten_an_hour_after_its_end() {
        let mut stored = IncidentHandler::default();
        select(&mut stored, &[incident("failed:pay:a:100")], true, Timestamp(110_000));
        for (second, remembered) in [(200, 1), (3799, 1), (3800, 0)] {
            select(&mut stored, &[], true, Timestamp(second * 1000));
            assert_eq!(stored.reported.len(), remembered, "{second}");
        }
        assert_eq!(stored, IncidentHandler::default());
    }
}
