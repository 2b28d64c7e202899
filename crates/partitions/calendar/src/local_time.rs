//! Lets the evaluation of cron expressions use the time zones of `jiff`.

use std::cmp::Ordering;

use croner::{CivilDateTime, CronDateTime, CronError, Resolution, Weekday};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};

/// A moment and the time zone in which an expression applies to it.
#[derive(Debug, Clone)]
pub(crate) struct LocalTime {
    pub(crate) at: jiff::Timestamp,
    pub(crate) zone: TimeZone,
}

impl LocalTime {
    fn civil(&self) -> DateTime {
        self.zone.to_datetime(self.at)
    }

    fn with(&self, at: Result<jiff::Timestamp, jiff::Error>) -> Result<Self, CronError> {
        let zone = self.zone.clone();
        let at = at.map_err(|_| CronError::InvalidTime)?;
        Ok(Self { at, zone })
    }
}

impl CronDateTime for LocalTime {
    fn to_civil(&self) -> CivilDateTime {
        let civil = self.civil();
        let part = |part: i8| u32::from(part.unsigned_abs());
        let month = part(civil.month());
        let day = part(civil.day());
        let hour = part(civil.hour());
        let minute = part(civil.minute());
        let second = part(civil.second());
        CivilDateTime::from_ymd_hms_opt(civil.year().into(), month, day, hour, minute, second)
            .expect("both libraries use the Gregorian calendar")
    }

    fn civil_weekday(&self) -> Weekday {
        let days = self.civil().weekday().to_sunday_zero_offset();
        Weekday::from_days_from_sunday(u32::from(days.unsigned_abs()))
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let part = |part: u32| i8::try_from(part).map_err(|_| CronError::InvalidDate);
        let year = i16::try_from(civil.year()).map_err(|_| CronError::InvalidDate)?;
        let month = part(civil.month())?;
        let day = part(civil.day())?;
        let time = (part(civil.hour())?, part(civil.minute())?, part(civil.second())?);
        let civil = DateTime::new(year, month, day, time.0, time.1, time.2, 0).map_err(|_| CronError::InvalidDate)?;
        let found = self.zone.to_ambiguous_timestamp(civil);
        Ok(match found.offset() {
            AmbiguousOffset::Unambiguous { .. } => Resolution::Single(self.with(found.unambiguous())?),
            AmbiguousOffset::Fold { .. } => {
                Resolution::Ambiguous(self.with(found.earlier())?, self.with(found.later())?)
            }
            AmbiguousOffset::Gap { .. } => Resolution::Gap,
        })
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        let at = self.at.checked_add(SignedDuration::from_secs(seconds));
        self.with(at).ok()
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.at.cmp(&other.at)
    }
}
