use chrono::{DateTime, Datelike as _, MappedLocalTime, NaiveDateTime, TimeDelta, TimeZone as _, Timelike as _};
use chrono_tz::Tz;

use super::*;

mod time_zones;

fn calendar(expression: &str, time_zone: &str) -> Calendar {
    let times =
        ScheduleTimes { cron: vec![expression.to_owned()], time_zone: time_zone.to_owned(), ..Default::default() };
    Calendar::new("test", &times).unwrap()
}

fn millis(text: &str) -> Timestamp {
    let at: jiff::Timestamp = text.parse().unwrap();
    Timestamp(at.as_millisecond().try_into().unwrap())
}

/// The runs of a calendar in `from..to`.
fn runs(calendar: &Calendar, from: &str, to: &str) -> Vec<String> {
    let mut at = Timestamp(millis(from).0 - 1);
    let to = millis(to);
    let mut runs = Vec::new();
    while let Some(next) = calendar.next(at).filter(|next| *next < to) {
        assert!(at < next, "time moves forward");
        runs.push(text_of(next));
        at = next;
    }
    runs
}

#[test]
fn the_time_zone_decides_whether_an_expression_still_has_a_time() {
    let now = millis("2027-01-08T11:00:00Z");
    assert!(has_time_soon("0 0 8 8 1 * 2027", "America/Los_Angeles", now));
    assert!(!has_time_soon("0 0 8 8 1 * 2027", "", now));
}

#[test]
fn a_daily_run_happens_once_when_the_clocks_change() {
    // On 30 March 2025 the clocks of Berlin went from 2:00 to 3:00, on 26 October from 3:00 to 2:00.
    let daily = calendar("30 2 * * *", "Europe/Berlin");
    assert_eq!(
        runs(&daily, "2025-03-29T00:00:00Z", "2025-04-01T00:00:00Z"),
        ["2025-03-29T01:30:00Z", "2025-03-30T01:00:00Z", "2025-03-31T00:30:00Z"]
    );
    assert_eq!(
        runs(&daily, "2025-10-25T00:00:00Z", "2025-10-28T00:00:00Z"),
        ["2025-10-25T00:30:00Z", "2025-10-26T00:30:00Z", "2025-10-27T01:30:00Z"]
    );
}

/// Whether the local time matches an expression.
type Matches = fn(&NaiveDateTime) -> bool;

/// The half hours of a year at which an expression runs, by another library and by trying all.
fn reference(zone: Tz, matches: Matches, fixed: bool) -> Vec<u64> {
    let half_hour = TimeDelta::minutes(30);
    let mut at = DateTime::from_timestamp(1_735_689_600, 0).unwrap();
    let mut found = Vec::new();
    let mut previous = at.with_timezone(&zone).naive_local() - half_hour;
    while at.year() == 2025 {
        let local = at.with_timezone(&zone).naive_local();
        let is_repeated = match zone.from_local_datetime(&local) {
            MappedLocalTime::Ambiguous(first, _) => first < at,
            _ => false,
        };
        // Half hours that the clocks skip.
        let mut skipped = previous + half_hour;
        let mut runs = matches(&local) && !(fixed && is_repeated);
        while skipped < local {
            runs |= fixed && matches(&skipped);
            skipped += half_hour;
        }
        if runs {
            found.push(u64::try_from(at.timestamp_millis()).unwrap());
        }
        previous = local;
        at += half_hour;
    }
    found
}

#[test]
fn a_year_in_several_time_zones_equals_that_of_another_library() {
    let expressions: [(&str, bool, Matches); 6] = [
        ("30 2 * * *", true, |at| (at.hour(), at.minute()) == (2, 30)),
        ("0 0,1,3 * * *", true, |at| [0, 1, 3].contains(&at.hour()) && at.minute() == 0),
        ("0 2 * * 7", true, |at| (at.hour(), at.minute()) == (2, 0) && at.weekday() == chrono::Weekday::Sun),
        ("0 0 1 * *", true, |at| (at.day(), at.hour(), at.minute()) == (1, 0, 0)),
        ("*/30 * * * *", false, |_| true),
        ("0 */2 * * *", false, |at| at.hour() % 2 == 0 && at.minute() == 0),
    ];
    let zones = [Tz::Europe__Berlin, Tz::America__New_York, Tz::Australia__Lord_Howe, Tz::Asia__Kolkata];
    for zone in zones {
        for (expression, fixed, matches) in expressions {
            let calendar = calendar(expression, zone.name());
            let found = runs(&calendar, "2025-01-01T00:00:00Z", "2026-01-01T00:00:00Z");
            let expected = reference(zone, matches, fixed).into_iter();
            let expected: Vec<String> = expected.map(|at| text_of(Timestamp(at))).collect();
            let differs = found.iter().zip(&expected).find(|(one, other)| one != other);
            assert_eq!(differs, None, "{expression} in {zone}");
            assert_eq!(found.len(), expected.len(), "{expression} in {zone}");
        }
    }
}

#[test]
fn intervals_are_aligned_and_limited() {
    let times =
        ScheduleTimes { interval_ms: 60_000, offset_ms: 5_000, start: 120_000, end: 245_000, ..Default::default() };
    let calendar = Calendar::new("test", &times).unwrap();
    let next = |after| calendar.next(Timestamp(after)).map(|at| at.0);
    assert_eq!(next(0), Some(125_000));
    assert_eq!(next(124_999), Some(125_000));
    assert_eq!(next(125_000), Some(185_000));
    assert_eq!(next(185_000), Some(245_000));
    assert_eq!(next(245_000), None);
}

#[test]
fn jitter_delays_each_run_differently_and_always_the_same() {
    let times = ScheduleTimes { interval_ms: 60_000, jitter_ms: 10_000, ..Default::default() };
    let delays = |name| {
        let calendar = Calendar::new(name, &times).unwrap();
        let delay = |at| calendar.due(Timestamp(at)).0 - at;
        (1..100).map(|minute| delay(minute * 60_000)).collect::<Vec<_>>()
    };
    let one = delays("one");
    assert_eq!(one, delays("one"));
    assert_ne!(one, delays("other"));
    assert!(one.iter().all(|delay| *delay <= 10_000));
    assert!(one.iter().max().unwrap() - one.iter().min().unwrap() > 5_000);
}

#[test]
fn errors_name_the_field_and_a_valid_value() {
    let error = |times: ScheduleTimes| Calendar::new("test", &times).unwrap_err().to_string();
    let cron = |expression: &str, time_zone: &str| ScheduleTimes {
        cron: vec![expression.to_owned()],
        time_zone: time_zone.to_owned(),
        ..Default::default()
    };
    assert_eq!(error(ScheduleTimes::default()), "set either `cron` or `interval`");
    assert_eq!(error(cron("0 0 * * *", "Berlin")), "unknown time zone 'Berlin': use a name such as 'Europe/Berlin'");
    for (expression, reason) in [
        ("0 24 * * *", "the hour cannot be '24': use 0 to 23"),
        ("60 0 0 * * *", "the second cannot be '60'"),
        ("0 9 * * Montag", "the weekday cannot be 'Montag'"),
        ("0 9 * *", "it needs 5 fields and has 4"),
        ("@reboot", "use @hourly"),
    ] {
        let found = error(cron(expression, ""));
        let expected = format!("'{expression}': {reason}");
        assert!(found.contains(&expected), "{found}");
    }
    let interval = |interval_ms, offset_ms| ScheduleTimes { interval_ms, offset_ms, ..Default::default() };
    assert_eq!(error(interval(10, 0)), "the interval must be at least 1s");
    assert_eq!(error(interval(1_000, 1_000)), "the offset must be shorter than the interval");
}

#[test]
fn the_last_time_is_the_latest_one_until_the_end() {
    let mut monthly = calendar("0 9 1 * *", "Europe/Berlin");
    let now = millis("2027-01-15T00:00:00Z");
    assert_eq!(monthly.last(now), None);
    for (end, last) in [
        ("2027-12-01T00:00:00Z", Some("2027-11-01T08:00:00Z")),
        ("2027-12-01T08:00:00Z", Some("2027-12-01T08:00:00Z")),
        ("2027-01-31T00:00:00Z", None),
    ] {
        monthly.end = millis(end).0;
        assert_eq!(monthly.last(now), last.map(millis), "{end}");
    }
}
