//! Times, such as `2027-01-31T09:00:00Z`, `2027-01-31 09:00`, `tomorrow 9am` and `1h ago`. Start at [`parse`].
//!
//! `jiff` reads the standard formats. Words are read here, because `interim` misreads `tomorrow 12pm`.

mod context;
mod words;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

pub use self::context::{Context, Direction, zone};
use crate::duration;
use crate::text::excerpt;

/// A text that is not a time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid time '{text}': {hint}")]
pub struct TimeError {
    text: String,
    hint: &'static str,
}

/// Parses a time, a date, which means its beginning, or a duration from now. A time of day or a weekday alone is the
/// nearest one in the direction of the context.
pub fn parse(text: &str, context: &Context) -> Result<Timestamp, TimeError> {
    let text = text.trim();
    let error = |hint| TimeError { text: excerpt(text), hint };
    let with_offset = |(time, offset): (&str, &str)| [time, offset].concat().parse().ok();
    let exact = text.parse().ok().or_else(|| with_offset(text.rsplit_once(' ')?));
    if let Some(at) = exact.or_else(|| relative(text, context)) {
        return Ok(at);
    }
    let local = local(text, &context.zone).map_or_else(|| words::read(text, context), Ok);
    let (local, zone) = local.map_err(error)?;
    let found = zone.to_ambiguous_timestamp(local);
    if found.is_ambiguous() {
        Err(error("the clocks skip or repeat it, so add an offset such as +01:00"))
    } else {
        found.unambiguous().map_err(|_| error(words::FORMATS))
    }
}

/// Like [`parse`], with the clock and the time zone of this machine.
pub fn on_this_machine(text: &str, direction: Direction) -> Result<Timestamp, TimeError> {
    let zone = TimeZone::system();
    let now = Timestamp::now();
    parse(text, &Context { zone, now, direction })
}

fn relative(text: &str, context: &Context) -> Option<Timestamp> {
    if text.eq_ignore_ascii_case("now") {
        return Some(context.now);
    }
    let past = text.strip_suffix(" ago").or(text.strip_prefix('-'));
    let future = text.strip_prefix("in ").or(text.strip_prefix('+')).or(text.strip_suffix(" from now"));
    let (length, direction) = match (past, future) {
        (Some(length), _) => (length, Direction::Past),
        (_, Some(length)) => (length, Direction::Future),
        _ => (text, context.direction),
    };
    // Without a unit, a colon belongs to a time of day, and 0 may mean "never".
    let length = duration::parse(length).ok().filter(|_| length.contains(char::is_alphabetic))?;
    match direction {
        Direction::Past => context.now.checked_sub(length).ok(),
        Direction::Future => context.now.checked_add(length).ok(),
    }
}

/// A date with an optional time of day, and the zone that follows it or else `default`.
fn local(text: &str, default: &TimeZone) -> Option<(DateTime, TimeZone)> {
    let bracketed = text.strip_suffix(']').and_then(|text| text.rsplit_once('['));
    let named = bracketed.or_else(|| text.rsplit_once(' '));
    let (text, zone) = match named.map(|(time, name)| (time, zone(name))) {
        Some((time, Some(zone))) => (time.trim_end(), zone),
        _ => (text, default.clone()),
    };
    let pieces = jiff::fmt::temporal::Pieces::parse(text).ok()?;
    // They would be ignored.
    let offset: Option<Offset> = pieces.to_numeric_offset();
    let is_plain = offset.is_none() && pieces.time_zone_annotation().is_none();
    is_plain.then(|| (pieces.date().to_datetime(pieces.time().unwrap_or_default()), zone))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn in_berlin(text: &str) -> Result<String, TimeError> {
        let context = Context {
            zone: zone("europe/berlin").unwrap(),
            now: "2027-01-01T12:00:00Z".parse().unwrap(),
            direction: Direction::Future,
        };
        parse(text, &context).map(|at| at.to_string())
    }

    #[test]
    fn times_dates_and_durations_are_parsed() {
        let table = [
            ("2027-01-31T09:00:00Z", "2027-01-31T09:00:00Z"),
            ("2027-01-31 09:00:00 +0200", "2027-01-31T07:00:00Z"),
            ("2027-01-31 09:00", "2027-01-31T08:00:00Z"),
            ("2027-07-31T09:00", "2027-07-31T07:00:00Z"),
            ("2027-01-31\r", "2027-01-30T23:00:00Z"),
            ("2027-01-31 09:00 UTC", "2027-01-31T09:00:00Z"),
            ("2027-01-31T09:00[Asia/Tokyo]", "2027-01-31T00:00:00Z"),
            ("now", "2027-01-01T12:00:00Z"),
            ("1h", "2027-01-01T13:00:00Z"),
            ("in 2 days", "2027-01-03T12:00:00Z"),
            ("90m ago", "2027-01-01T10:30:00Z"),
            ("2027-01-31 9:00", "2027-01-31T08:00:00Z"),
            ("2027/1/31 9:00:30 +02:00", "2027-01-31T07:00:30Z"),
            ("2027-1-31T9:00Z", "2027-01-31T09:00:00Z"),
            ("31.1.2027 9:00-05:00", "2027-01-31T14:00:00Z"),
            ("Jan 31st, 2027 at 9:30 PM", "2027-01-31T20:30:00Z"),
            ("Sun, 31 Jan 2027 09:00:00 +0000", "2027-01-31T09:00:00Z"),
            ("Mon 2027-02-01 09:00:00 CET", "2027-02-01T08:00:00Z"),
            ("Thu 2027-07-01 09:00:00 CEST", "2027-07-01T07:00:00Z"),
            ("14:30", "2027-01-01T13:30:00Z"),
            ("09:00:00", "2027-01-02T08:00:00Z"),
            ("12:30 UTC", "2027-01-01T12:30:00Z"),
            ("12am", "2027-01-01T23:00:00Z"),
            ("Tomorrow", "2027-01-01T23:00:00Z"),
            ("tomorrow 9am", "2027-01-02T08:00:00Z"),
            ("yesterday noon", "2026-12-31T11:00:00Z"),
            ("friday", "2027-01-07T23:00:00Z"),
            ("last monday 8:00", "2026-12-28T07:00:00Z"),
        ];
        for (text, expected) in table {
            assert_eq!(in_berlin(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn unclear_times_are_rejected() {
        let unknown_zone = "2027-01-31T09:00[Mars/Olympus]";
        for text in [
            "",
            "0",
            "01/02/2027",
            "9",
            "24:30",
            "13pm",
            "9:5",
            "Jan 31",
            "31.01.27",
            "UTC",
            "today tomorrow",
            "Mon 2027-01-31",
            "2027-01-31 9:00 CEST",
            "2027-02-30",
            unknown_zone,
        ] {
            assert!(in_berlin(text).is_err(), "{text}");
        }
        for text in ["2027-03-28 02:30", "2027-10-31 02:30"] {
            assert!(in_berlin(text).unwrap_err().hint.contains("offset"));
        }
    }
}
