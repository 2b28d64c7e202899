//! Durations, such as `10s`, `1h 2m`, `5 Minutes` and `PT10S`.
//!
//! `jiff` reads the standard formats. The rest is read here, because it rejects `1.5 Days`, capitals and other orders.

use std::fmt::Write as _;
use std::time::Duration;

use crate::decimal::Decimal;
use crate::number::{self, has_thousands};
use crate::text::excerpt;

const SECOND: u64 = 1_000_000_000;

/// The names of each unit, and its nanoseconds.
const UNITS: [(&[&str], u64); 8] = [
    (&["ns", "nano", "nanosecond"], 1),
    (&["us", "µs", "μs", "micro", "microsecond"], 1_000),
    (&["ms", "msec", "milli", "millisecond"], 1_000_000),
    (&["s", "sec", "second"], SECOND),
    (&["m", "min", "minute"], 60 * SECOND),
    (&["h", "hr", "hour"], 3_600 * SECOND),
    (&["d", "day"], 86_400 * SECOND),
    (&["w", "wk", "week"], 7 * 86_400 * SECOND),
];

/// A text that is not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid duration '{text}': {hint}")]
pub struct DurationError {
    text: String,
    hint: String,
}

/// Parses units such as `1h 2m`, or ISO 8601. Days have 24 hours.
///
/// # Errors
/// The text has another format, is ambiguous or negative, or uses months or years, whose length varies.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    let error = |hint: &str| DurationError { text: excerpt(text), hint: hint.to_owned() };
    if has_thousands(text, ',') {
        let hint = "the comma can separate thousands or a fraction: remove it, or use a point";
        return Err(error(hint));
    }
    if let Some(duration) = standard(text) {
        return Ok(duration);
    }
    let duration = informal(text).ok_or_else(|| error(&hint(text)))?;
    // Beside hours or seconds, it is clear.
    let mut units = text.split(|c: char| !c.is_alphabetic());
    if units.clone().any(|unit| unit == "M") && !units.any(|unit| ["H", "S"].contains(&unit)) {
        Err(error("`M` can mean minutes or months: use `m` or days"))
    } else {
        Ok(duration)
    }
}

/// Like [`parse`], with the error as a text.
pub fn explained(text: &str) -> Result<Duration, String> {
    parse(text).map_err(|error| error.to_string())
}

/// Like [`explained`], for an option that also accepts a number of `unit`.
pub fn or_count_of(unit: fn(u64) -> Duration, text: &str) -> Result<Duration, String> {
    number::parse(text).map(unit).or_else(|_| explained(text))
}

/// How to correct a text that is not a duration.
fn hint(text: &str) -> String {
    let span = text.parse::<jiff::Span>().ok();
    if Decimal::split(text).is_some_and(|(_, unit)| unit.is_empty()) {
        format!("add a unit, such as {text}s or {text}m")
    } else if span.is_some_and(|span| span.get_years() != 0 || span.get_months() != 0) {
        "months and years have no fixed length: use days, such as 30d".to_owned()
    } else if span.is_some_and(|span| span.is_negative()) {
        "it is negative: use a length such as 10s".to_owned()
    } else {
        "use a format such as 10s, 1m, 1s 500ms, 1d or PT1M30S".to_owned()
    }
}

/// The formats that the reference interface accepts.
fn standard(text: &str) -> Option<Duration> {
    let span: jiff::Span = text.parse().ok()?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return None;
    }
    let duration = span.to_duration(jiff::SpanRelativeTo::days_are_24_hours());
    Duration::try_from(duration.ok()?).ok()
}

/// Zero, or numbers with units in any order and case.
fn informal(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let text = text.to_lowercase();
    let mut rest = &*text;
    let mut nanos = 0_u64;
    loop {
        let (count, after) = Decimal::split(rest)?;
        let end = after.find(|c: char| !c.is_alphabetic());
        let (unit, after) = after.split_at(end.unwrap_or(after.len()));
        // Such as `seconds`, but not `ss`.
        let singular = unit.strip_suffix('s').filter(|name| name.len() > 1);
        let is_unit = |name: &&str| *name == unit || Some(*name) == singular;
        let (_, length) = UNITS.iter().find(|(names, _)| names.iter().any(is_unit))?;
        nanos = nanos.checked_add(count.times(*length)?)?;
        if after.is_empty() {
            return Some(Duration::from_nanos(nanos));
        }
        rest = after.trim_start_matches(',').trim_start();
        rest = rest.strip_prefix("and ").unwrap_or(rest).trim_start();
    }
}

/// Formats a duration as `1d`, `5m` or `1s 500ms`, which [`parse`] accepts. Zero is `0s`.
pub fn format(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let nanos = u64::from(duration.subsec_nanos());
    let units = [
        (seconds / 86_400, "d"),
        (seconds / 3_600 % 24, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
        (nanos / 1_000_000, "ms"),
        (nanos / 1_000 % 1_000, "µs"),
        (nanos % 1_000, "ns"),
    ];
    let mut text = String::new();
    for (count, unit) in units {
        if count > 0 {
            let space = if text.is_empty() { "" } else { " " };
            let _ = write!(text, "{space}{count}{unit}");
        }
    }
    if text.is_empty() {
        text.push_str("0s");
    }
    text
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn units_and_iso_8601_are_parsed() {
        let table = [
            ("10s", 10_000),
            ("300ms", 300),
            ("1.5s", 1_500),
            ("1h 2m", 3_720_000),
            ("60 sec", 60_000),
            ("2 days", 172_800_000),
            ("PT10S", 10_000),
            ("P1DT1H", 90_000_000),
            ("0s", 0),
            (" 3h ", 10_800_000),
            ("1,5s", 1_500),
            ("0,250s", 250),
            ("0", 0),
            ("7D", 604_800_000),
            ("1H", 3_600_000),
            ("1H30M", 5_400_000),
            ("5 Minutes", 300_000),
            ("1.5 days", 129_600_000),
            (".5s\r", 500),
            ("10\u{a0}s", 10_000),
            ("30s 1m", 90_000),
            ("1 hour and 30 mins", 5_400_000),
            ("1_000ms", 1_000),
        ];
        for (text, millis) in table {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn other_formats_are_rejected() {
        for text in ["", "10", "rubbish", "-5s", "-PT5S", "1 month", "P1Y", "10 lightyears"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn two_meanings_are_named() {
        for text in ["3,600s", "PT3,600S", "1h 1,500s", "5M", "1D 2M"] {
            let error = parse(text).unwrap_err();
            assert!(error.hint.contains(" can "), "{text}: {error}");
        }
    }

    #[test]
    fn an_error_has_the_cause_and_an_example() {
        let error = |text| explained(text).unwrap_err();
        let expected = "invalid duration '90': add a unit, such as 90s or 90m";
        assert_eq!(error("90"), expected);
        assert!(error("1 month").ends_with("use days, such as 30d"));
        assert!(error("-5s").contains("negative"));
    }

    #[test]
    fn a_number_alone_has_the_unit_of_its_option() {
        let parse = |text| or_count_of(Duration::from_millis, text).map(|duration| duration.as_millis());
        assert_eq!((parse("300"), parse("2s")), (Ok(300), Ok(2000)));
    }

    #[test]
    fn formatted_durations_are_parsed() {
        let table = [
            (0, "0s"),
            (500, "500ms"),
            (1_500, "1s 500ms"),
            (60_000, "1m"),
            (86_400_000, "1d"),
            (90_061_001, "1d 1h 1m 1s 1ms"),
        ];
        for (millis, text) in table {
            let duration = Duration::from_millis(millis);
            assert_eq!(format(duration), text);
            assert_eq!(parse(text), Ok(duration));
        }
    }
}
