//! Compares the calendar with a reference that tries every quarter of an hour, with the time zones of another library.

use std::collections::BTreeSet;

use chrono::Offset as _;

use super::*;

const QUARTER: TimeDelta = TimeDelta::minutes(15);

/// An expression, whether its times are fixed, and its meaning.
const EXPRESSIONS: [(&str, bool, Matches); 11] = [
    ("30 2 * * *", true, |at| (at.hour(), at.minute()) == (2, 30)),
    ("0 0 * * *", true, |at| (at.hour(), at.minute()) == (0, 0)),
    ("45 1,23 * * *", true, |at| [1, 23].contains(&at.hour()) && at.minute() == 45),
    ("0,15,45 0-3 * * *", true, |at| at.hour() <= 3 && at.minute() != 30),
    ("15 0,2 * * SUN", true, |at| {
        [0, 2].contains(&at.hour()) && at.minute() == 15 && at.weekday() == chrono::Weekday::Sun
    }),
    ("30 23 * * SAT", true, |at| (at.hour(), at.minute()) == (23, 30) && at.weekday() == chrono::Weekday::Sat),
    ("*/15 * * * *", false, |_| true),
    ("0 * * * *", false, |at| at.minute() == 0),
    ("45 * * * *", false, |at| at.minute() == 45),
    ("30 */2 * * *", false, |at| at.hour() % 2 == 0 && at.minute() == 30),
    ("0 */3 * * *", false, |at| at.hour() % 3 == 0 && at.minute() == 0),
];

/// The quarters of an hour around each change of the clocks in a year, or around its first day.
fn windows(zone: Tz, year: i32) -> Vec<Vec<DateTime<Tz>>> {
    let first = chrono::Utc.with_ymd_and_hms(year, 1, 1, 0, 0, 0).unwrap();
    let days = (0..365).map(|day| (first + TimeDelta::days(day)).with_timezone(&zone));
    let changes = |day: &DateTime<Tz>| day.offset().fix() != (*day + TimeDelta::days(1)).offset().fix();
    let days = days.filter(|day| *day == first || changes(day));
    let around = |day: DateTime<Tz>| {
        let mut quarters = (0..=96).map(|n| day + QUARTER * n);
        let change = quarters.find(|at| at.offset().fix() != day.offset().fix());
        (-12..12).map(|n| change.unwrap_or(day) + QUARTER * n).collect()
    };
    days.map(around).collect()
}

/// Whether both libraries have the same offset. They contain different releases of the time zone data.
fn has_same_offset(at: &DateTime<Tz>) -> bool {
    let zone = abide_input::time::zone(at.timezone().name()).unwrap();
    let offset = zone.to_offset(jiff::Timestamp::from_second(at.timestamp()).unwrap());
    offset.seconds() == at.offset().fix().local_minus_utc()
}

/// Whether a run is due at `at`, by the rules in `docs/guide/schedules.md`.
fn is_due(at: DateTime<Tz>, is_fixed: bool, matches: Matches) -> bool {
    let local = at.naive_local();
    if !is_fixed {
        return matches(&local);
    }
    let is_repeated = at.timezone().from_local_datetime(&local).earliest() != Some(at);
    let previous = (at - QUARTER).naive_local();
    let skipped = (1..).map(|n| previous + QUARTER * n);
    (matches(&local) && !is_repeated) || skipped.take_while(|time| *time < local).any(|time| matches(&time))
}

/// The first time in the window after which the calendar has another next run than the reference.
fn difference(window: &[DateTime<Tz>], (expression, is_fixed, matches): (&str, bool, Matches)) -> Option<String> {
    let zone = window[0].timezone();
    let calendar = calendar(expression, zone.name());
    let timestamp = |at: &DateTime<Tz>| Timestamp(at.timestamp_millis().try_into().unwrap());
    let due = window.iter().filter(|at| is_due(**at, is_fixed, matches));
    let due: Vec<Timestamp> = due.map(timestamp).collect();
    let last = timestamp(window.last()?);
    // A search can begin at any time: when the schedule is created, or after an outage.
    window.iter().find_map(|after| {
        let expected = due.iter().copied().find(|at| timestamp(after) < *at);
        let found = calendar.next(timestamp(after)).filter(|at| *at <= last);
        let found = found.map(text_of);
        let expected = expected.map(text_of);
        (found != expected)
            .then(|| format!("'{expression}' in {zone} after {}: {found:?}, not {expected:?}", after.to_rfc3339()))
    })
}

#[test]
fn all_time_zones_equal_the_reference_when_their_clocks_change() {
    let mut seen = BTreeSet::new();
    let mut differences = Vec::new();
    // Samoa left out a whole day in 2011.
    let samoa = [(Tz::Pacific__Apia, 2011)];
    for (zone, year) in chrono_tz::TZ_VARIANTS.map(|zone| (zone, 2024)).into_iter().chain(samoa) {
        assert!(abide_input::time::zone(zone.name()).is_some(), "{zone}");
        for window in windows(zone, year) {
            // Many zones have the same rules.
            let local: Vec<_> = window.iter().map(DateTime::naive_local).collect();
            if !seen.contains(&local) && window.iter().all(has_same_offset) {
                seen.insert(local);
                differences.extend(EXPRESSIONS.iter().filter_map(|expression| difference(&window, *expression)));
            }
        }
    }
    assert!(seen.len() > 40);
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
