//! Rates, such as `100/second`, `0.5/s` and `100 per 15m`.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::decimal::Decimal;
use crate::duration;
use crate::number::has_thousands;
use crate::text::excerpt;

/// The periods that all versions can read, with their names.
const USUAL: [(Duration, &str); 3] =
    [(Duration::from_secs(1), "second"), (Duration::from_secs(60), "minute"), (Duration::from_hours(1), "hour")];
const DAY: Duration = Duration::from_hours(24);
const PERIOD_MAX: Duration = Duration::from_hours(31 * 24);

/// A number of events in a period. They are spread evenly, so that `100/15m` is `400/hour`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Rate {
    count: NonZeroU32,
    period: Duration,
}

/// A text that is not a rate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid rate '{text}': {hint}")]
pub struct RateError {
    text: String,
    hint: &'static str,
}

impl Rate {
    /// The time between two events at this rate.
    pub fn interval(self) -> Duration {
        self.period / self.count.get()
    }

    /// The events of a fifth of a second, and at least one. Makes up for events that are slightly late.
    pub fn default_burst(self) -> NonZeroU32 {
        let starts = Duration::from_millis(200).as_nanos() / self.interval().as_nanos().max(1);
        let starts = u32::try_from(starts).unwrap_or(u32::MAX);
        NonZeroU32::new(starts).unwrap_or(NonZeroU32::MIN)
    }

    /// Whether its period is a second, a minute or an hour.
    pub fn has_usual_period(self) -> bool {
        USUAL.iter().any(|(period, _)| *period == self.period)
    }

    /// The same rate with a whole count, in the given period or else in a usual one.
    fn new(count: Decimal, period: Duration) -> Option<Self> {
        let nanos = period.as_nanos().checked_mul(count.denominator)?;
        let within = |period: Duration| {
            let scaled = count.numerator.checked_mul(period.as_nanos())?;
            let count = u32::try_from(scaled.checked_div(nanos)?).ok()?;
            let count = NonZeroU32::new(count).filter(|_| scaled.is_multiple_of(nanos))?;
            (period <= PERIOD_MAX).then_some(Self { count, period })
        };
        let longer = period.checked_mul(u32::try_from(count.denominator).ok()?)?;
        within(period)
            .filter(|rate| rate.has_usual_period())
            .or_else(|| USUAL.iter().find_map(|(period, _)| within(*period)))
            .or_else(|| [period, longer].into_iter().find_map(within))
    }
}

impl FromStr for Rate {
    type Err = RateError;

    fn from_str(text: &str) -> Result<Self, RateError> {
        let text = text.trim();
        let rate = || {
            let (count, rest) = Decimal::split(text.strip_prefix('+').unwrap_or(text))?;
            let period = match rest.split_at_checked(4) {
                Some((word, period)) if word.eq_ignore_ascii_case("per ") => period,
                _ => rest.strip_prefix('/')?,
            };
            let one = if period.trim_start().starts_with(char::is_alphabetic) { "1" } else { "" };
            Self::new(count, duration::parse(&[one, period].concat()).ok()?)
        };
        rate().ok_or_else(|| RateError {
            text: excerpt(text),
            hint: if has_thousands(text, ',') {
                "the comma can separate thousands or a fraction: remove it, or use a point"
            } else {
                "use a number above 0 and a period of up to 31 days, such as `100/second`, `20/minute` or `100/15m`"
            },
        })
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = USUAL.into_iter().chain([(DAY, "day")]);
        match names.find(|(period, _)| *period == self.period) {
            Some((_, name)) => write!(f, "{}/{name}", self.count),
            None => write!(f, "{}/{}", self.count, duration::format(self.period)),
        }
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn rates_are_numbers_with_a_period() {
        let table = [
            ("100/second", "100/second", 10_000_000, 20),
            ("5/s", "5/second", 200_000_000, 1),
            ("60/min", "60/minute", 1_000_000_000, 1),
            ("2 / hour", "2/hour", 1_800_000_000_000, 1),
            ("10/Second", "10/second", 100_000_000, 2),
            ("0.5/second", "30/minute", 2_000_000_000, 1),
            ("100 per 15m", "400/hour", 9_000_000_000, 1),
            ("1000/day", "1000/day", 86_400_000_000, 1),
            ("0.5/7m", "5/1h 10m", 840_000_000_000, 1),
        ];
        for (text, shown, nanos, burst) in table {
            let rate: Rate = text.parse().unwrap();
            assert_eq!(rate.to_string(), shown);
            assert_eq!(rate.interval().as_nanos(), nanos, "{text}");
            assert_eq!(rate.default_burst().get(), burst, "{text}");
        }
        for invalid in ["", "5", "0/s", "-1/s", "x/s", "5/0s", "5/month", "5/M", "1,000/s", "1/32d"] {
            assert_eq!(invalid.parse::<Rate>().unwrap_err().text, invalid);
        }
    }
}
