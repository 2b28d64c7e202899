//! Durations, such as `10s`, `1h 2m`, `5 Minutes` and `PT10S`.

use std::fmt::Write as _;
use std::time::Duration;

use crate::decimal::Decimal;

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

/// Why a text is not a valid duration. Its text is that of the reference interface.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// It has two meanings.
    #[error("{0}")]
    Ambiguous(&'static str),
    /// It has none.
    #[error("{0}")]
    Invalid(String),
}

/// Parses units such as `1h 2m`, or ISO 8601. Days have 24 hours.
///
/// # Errors
/// The text has another format, is ambiguous or negative, or uses months or years, whose length varies.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    if has_separator_of_thousands(text) {
        let reason = "the comma can separate thousands or a fraction: remove it, or use a point";
        return Err(DurationError::Ambiguous(reason));
    }
    standard(text).or_else(|error| {
        let duration = informal(text).ok_or(error)?;
        // Beside hours or seconds, it is clear.
        let mut units = text.split(|c: char| !c.is_alphabetic());
        match units.clone().any(|unit| unit == "M") && !units.any(|unit| ["H", "S"].contains(&unit))
        {
            true => Err(DurationError::Ambiguous(
                "`M` can mean minutes or months: use `m` or days",
            )),
            false => Ok(duration),
        }
    })
}

/// Like [`parse`], with a complete message for people.
pub fn explained(text: &str) -> Result<Duration, String> {
    parse(text).map_err(|error| match error {
        DurationError::Ambiguous(reason) => format!("invalid duration '{text}': {reason}"),
        DurationError::Invalid(_) => format!(
            "invalid duration '{text}': use a format such as 10s, 1m, 1s 500ms, 1d or PT1M30S"
        ),
    })
}

/// Like [`explained`], for an option that also accepts a number of `unit`.
pub fn or_count_of(unit: fn(u64) -> Duration, text: &str) -> Result<Duration, String> {
    (text.trim().parse().map(unit)).or_else(|_| explained(text))
}

/// Whether it contains a number such as `3,600`.
fn has_separator_of_thousands(text: &str) -> bool {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != ',');
    numbers.any(|number| {
        number.split_once(',').is_some_and(|(first, second)| {
            (1..=3).contains(&first.len()) && !first.starts_with('0') && second.len() == 3
        })
    })
}

/// The formats that the reference interface accepts.
fn standard(text: &str) -> Result<Duration, DurationError> {
    let invalid = |reason: &dyn ToString| DurationError::Invalid(reason.to_string());
    let span: jiff::Span = text.parse().map_err(|error| invalid(&error))?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err(invalid(&"please use units of days or smaller"));
    }
    let duration = span.to_duration(jiff::SpanRelativeTo::days_are_24_hours());
    Duration::try_from(duration.map_err(|error| invalid(&error))?).map_err(|_| {
        invalid(&"negative signed durations cannot be converted to an unsigned duration")
    })
}

/// Zero, or numbers with units in any order and case.
fn informal(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let text = text.to_lowercase();
    let (mut rest, mut nanos) = (&*text, 0_u64);
    loop {
        let (count, after) = Decimal::split(rest)?;
        let end = after.find(|c: char| !c.is_alphabetic());
        let (unit, after) = after.split_at(end.unwrap_or(after.len()));
        // Such as `seconds`, but not `ss`.
        let singular = unit.strip_suffix('s').filter(|name| 1 < name.len());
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
        for text in [
            "",
            "10",
            "rubbish",
            "-5s",
            "-PT5S",
            "1 month",
            "P1Y",
            "10 lightyears",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn two_meanings_are_named() {
        for text in ["3,600s", "PT3,600S", "1h 1,500s", "5M", "1D 2M"] {
            let error = parse(text).unwrap_err();
            assert!(matches!(error, DurationError::Ambiguous(_)), "{text}");
        }
    }

    #[test]
    fn a_number_alone_has_the_unit_of_its_option() {
        let parse = |text| or_count_of(Duration::from_millis, text).map(|it| it.as_millis());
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
