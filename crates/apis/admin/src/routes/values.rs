//! Durations and times in the JSON of requests.

use std::fmt;
use std::time::Duration;

use abide_input::duration;
use abide_input::time::{self, Context, Direction};
use abide_partition_client::millis;
use abide_types::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A duration such as `2 days` or `PT10S`, truncated to milliseconds, in which it is stored.
#[derive(Clone, Copy)]
pub(super) struct Span(pub(super) u64);

impl Span {
    pub(super) fn duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl de::Visitor<'_> for Visitor {
            type Value = Span;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration with a unit, such as \"30s\"")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Span, E> {
                Ok(Span(millis(duration::parse(text).map_err(E::custom)?)))
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<Span, E> {
                self.visit_str(&number.to_string())
            }
        }

        deserializer.deserialize_any(Visitor)
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&duration::format(self.duration()))
    }
}

/// The text of a time. Its meaning can depend on a time zone.
#[derive(Clone, Serialize)]
pub(super) struct Moment(String);

impl Moment {
    pub(super) fn in_zone(&self, zone: TimeZone, direction: Direction) -> Result<Timestamp, String> {
        let now = jiff::Timestamp::try_from(abide_clock::time_of_day()).unwrap_or_default();
        let at = time::parse(&self.0, &Context { zone, now, direction });
        let at = u64::try_from(at.map_err(|error| error.to_string())?.as_millisecond());
        at.map(Timestamp).map_err(|_| "the time must not be before 1970".to_owned())
    }
}

impl From<Timestamp> for Moment {
    fn from(at: Timestamp) -> Self {
        Self(super::bodies::time(at))
    }
}

impl<'de> Deserialize<'de> for Moment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let moment = Self(String::deserialize(deserializer)?);
        moment.in_zone(TimeZone::UTC, Direction::Future).map_err(de::Error::custom)?;
        Ok(moment)
    }
}
