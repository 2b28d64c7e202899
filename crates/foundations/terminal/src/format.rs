//! Numbers, times and sizes as text.

use bytesize::ByteSize;
use jiff::fmt::rfc2822;
use jiff::{SignedDuration, Timestamp, tz::TimeZone};

use crate::style::{self, TimeFormat};

/// The value, or `-` if there is none.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// A number with a noun, such as `1 leader` or `2 leaders`.
pub fn count(number: usize, noun: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

/// A duration in its two largest units, such as `3d 4h`, `17m 37s` or `4s`.
pub fn duration(millis: u64) -> String {
    let seconds = millis / 1000;
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, _, _) => format!("{hours}h {minutes}m"),
        _ => format!("{days}d {hours}h"),
    }
}

/// A duration like that of [`duration`], but with milliseconds below one second.
pub fn short_duration(millis: u64) -> String {
    match millis {
        0..1000 => format!("{millis} ms"),
        _ => duration(millis),
    }
}

/// Formats milliseconds since 1970 as `2026-03-01T12:00:00Z`.
pub fn time(millis: u64) -> String {
    let millis = i64::try_from(millis).unwrap_or(i64::MAX);
    let time = Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX);
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// A size such as `17 B` or `4.2 MiB`.
pub fn size(bytes: u64) -> String {
    ByteSize(bytes).to_string()
}

/// The time `millis` ago, in the format from the command line.
pub fn since(millis: u64) -> String {
    let now = Timestamp::now();
    let then = now.checked_sub(signed(millis));
    at(then, millis, style::time_format())
}

/// The time `millis` from now, such as `in 4s`, or in the format from the command line.
pub fn until(millis: u64) -> String {
    let format = style::time_format();
    let then = Timestamp::now().checked_add(signed(millis));
    match format {
        TimeFormat::Human => format!("in {}", duration(millis)),
        TimeFormat::Iso8601 | TimeFormat::Rfc2822 => at(then, millis, format),
    }
}

fn signed(millis: u64) -> SignedDuration {
    SignedDuration::from_millis(i64::try_from(millis).unwrap_or(i64::MAX))
}

/// A moment, or its distance from now in `millis`.
fn at(then: Result<Timestamp, jiff::Error>, millis: u64, format: TimeFormat) -> String {
    let then = then.map(|then| then.to_zoned_datetime(TimeZone::UTC));
    match (format, then) {
        (TimeFormat::Iso8601, Ok(then)) => then.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        (TimeFormat::Rfc2822, Ok(then)) => rfc2822::to_string(&then).unwrap_or_else(|_| duration(millis)),
        (TimeFormat::Human, _) | (_, Err(_)) => duration(millis),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_show_their_two_largest_units() {
        assert_eq!(duration(4_321), "4s");
        assert_eq!(duration(1_057_000), "17m 37s");
        assert_eq!(duration(7_260_000), "2h 1m");
        assert_eq!(duration(273_600_000), "3d 4h");
    }

    #[test]
    fn times_handle_leap_years() {
        assert_eq!(time(0), "1970-01-01T00:00:00Z");
        assert_eq!(time(951_782_399_000), "2000-02-28T23:59:59Z");
        assert_eq!(time(951_782_400_000), "2000-02-29T00:00:00Z");
        assert_eq!(time(1_798_761_599_999), "2026-12-31T23:59:59Z");
    }

    #[test]
    fn sizes_use_the_largest_fitting_unit() {
        assert_eq!(size(1023), "1023 B");
        assert_eq!(size(1536), "1.5 KiB");
        assert_eq!(size(5 << 30), "5.0 GiB");
        assert_eq!(size(1 << 50), "1.0 PiB");
    }

    #[test]
    fn times_have_the_requested_format() {
        let at = |millis, format| {
            let then = Timestamp::from_second(1_700_000_000 - 3600);
            at(then, millis, format)
        };
        assert_eq!(at(3_600_000, TimeFormat::Iso8601), "2023-11-14T21:13:20Z");
        assert_eq!(at(3_600_000, TimeFormat::Rfc2822), "Tue, 14 Nov 2023 21:13:20 +0000");
        assert_eq!(at(3_600_000, TimeFormat::Human), "1h 0m");
    }

    #[test]
    fn nouns_agree_with_their_number() {
        assert_eq!(count(1, "leader"), "1 leader");
        assert_eq!(count(0, "leader"), "0 leaders");
    }
}
