//! Times in words and in the notations of calendars, such as `tomorrow 9am` and `31 Jan 2027, 9:00`.
//!
//! Each word sets one part of the time, so that their order does not matter. Start at [`read`].

use jiff::ToSpan as _;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{Offset, TimeZone};

use super::context::{Context, Direction, zone};
use crate::cron::{MONTHS, WEEKDAYS};

/// The hint for a text whose mistake is unknown.
pub(super) const FORMATS: &str = "use a format such as 2027-01-31T09:00:00Z, 2027-01-31 09:00, 14:30, tomorrow or 1h";

/// The parts that the words have set.
#[derive(Default)]
struct Parts<'a> {
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    /// Days since Sunday.
    weekday: Option<i8>,
    days_from_today: Option<i8>,
    direction: Option<Direction>,
    clock: Option<Time>,
    offset: Option<Offset>,
    /// A zone, or an abbreviation that the zone of the context uses.
    zone: Option<&'a str>,
}

/// The local time and its zone. The error is a hint.
pub(super) fn read(text: &str, context: &Context) -> Result<(DateTime, TimeZone), &'static str> {
    let words = text.split(|c: char| c.is_whitespace() || c == ',');
    let mut words = words.filter(|word| !word.is_empty()).peekable();
    let mut parts = Parts::default();
    while let Some(word) = words.next() {
        let half = words.next_if(|word| ["am", "pm"].contains(&&*word.to_ascii_lowercase()));
        let lower = [word, half.unwrap_or_default()].concat().to_ascii_lowercase();
        if has_year_after_slashes(&lower) {
            return Err("the day or the month can be first: begin with the year, such as 2027-01-31");
        }
        let added = parts.add(&lower);
        added.or_else(|| set(&mut parts.zone, word)).ok_or(FORMATS)?;
    }
    let named = parts.zone.and_then(zone);
    let zone = parts.offset.map(TimeZone::fixed).or_else(|| named.clone()).unwrap_or_else(|| context.zone.clone());
    let local = parts.local(zone.to_datetime(context.now), context.direction)?;
    let is_abbreviation = |name: &str| {
        let at = zone.to_timestamp(local);
        at.is_ok_and(|at| zone.to_offset_info(at).abbreviation() == name)
    };
    match parts.zone {
        Some(name) if parts.offset.is_some() || named.is_none() && !is_abbreviation(name) => Err(FORMATS),
        _ => Ok((local, zone)),
    }
}

impl Parts<'_> {
    /// `None` if the word, which is in lower case, has no meaning or repeats a part.
    fn add(&mut self, word: &str) -> Option<()> {
        match word {
            "at" | "on" => Some(()),
            "yesterday" => set(&mut self.days_from_today, -1),
            "today" => set(&mut self.days_from_today, 0),
            "tomorrow" => set(&mut self.days_from_today, 1),
            "last" => set(&mut self.direction, Direction::Past),
            "next" => set(&mut self.direction, Direction::Future),
            "noon" => set(&mut self.clock, Time::constant(12, 0, 0, 0)),
            _ if word.starts_with(['+', '-']) => set(&mut self.offset, offset(word)?),
            _ if word.starts_with(|c: char| c.is_ascii_digit()) => self.add_digits(word),
            _ => match position(word, &MONTHS) {
                Some(month) => set(&mut self.month, month + 1),
                None => set(&mut self.weekday, position(word, &WEEKDAYS)?),
            },
        }
    }

    fn add_digits(&mut self, word: &str) -> Option<()> {
        let ends = ["st", "nd", "rd", "th", ".", ""];
        let number = ends.iter().find_map(|end| word.strip_suffix(end))?;
        if number.bytes().all(|byte| byte.is_ascii_digit()) {
            return match number.len() {
                4 => set(&mut self.year, number.parse().ok()?),
                _ => set(&mut self.day, number.parse().ok()?),
            };
        }
        match word.split_once('t') {
            Some((date, clock)) => self.add_date(date).and_then(|()| self.add_clock(clock)),
            None if word.contains([':', 'm']) => self.add_clock(word),
            None => self.add_date(word),
        }
    }

    /// Such as `2027-1-31`, `2027/01/31` and `31.1.2027`.
    fn add_date(&mut self, word: &str) -> Option<()> {
        let numbers: Vec<&str> = word.split(['-', '/', '.']).collect();
        let (year, month, day) = match numbers[..] {
            [year, month, day] if year.len() == 4 => (year, month, day),
            [day, month, year] if year.len() == 4 && word.contains('.') => (year, month, day),
            _ => return None,
        };
        set(&mut self.year, year.parse().ok()?)?;
        set(&mut self.month, month.parse().ok()?)?;
        set(&mut self.day, day.parse().ok()?)
    }

    /// Such as `9:00`, `9am` and `9:00:30+01:00`.
    fn add_clock(&mut self, word: &str) -> Option<()> {
        let (clock, shift) = word.split_at(word.find(['+', '-', 'z']).unwrap_or(word.len()));
        if !shift.is_empty() {
            set(&mut self.offset, offset(shift)?)?;
        }
        let (digits, half) = clock.split_at(clock.find(['a', 'p']).unwrap_or(clock.len()));
        let (hour, rest) = digits.split_once(':').unwrap_or((digits, "00"));
        let hour = match (hour.parse::<u8>().ok()?, half) {
            (hour, "") => hour,
            (hour @ 1..=12, "am") => hour % 12,
            (hour @ 1..=12, "pm") => hour % 12 + 12,
            _ => return None,
        };
        set(&mut self.clock, format!("{hour:02}:{rest}").parse().ok()?)
    }

    /// `now` is in the same zone as the result.
    fn local(&self, now: DateTime, direction: Direction) -> Result<DateTime, &'static str> {
        let clock = self.clock.unwrap_or_default();
        let after = |days: i8| now.date().saturating_add(i64::from(days).days());
        let is_weekday =
            |date: &Date| self.weekday.is_none_or(|weekday| weekday == date.weekday().to_sunday_zero_offset());
        let date = match (self.year, self.month, self.day, self.days_from_today) {
            (Some(year), Some(month), Some(day), None) => Date::new(year, month, day)
                .map_err(|_| "the calendar has no such day: use a date such as 2027-01-31")?,
            (None, None, None, Some(days)) => after(days),
            (None, None, None, None) if self.clock.is_some() || self.weekday.is_some() => {
                let mut dates = (-7..=7).map(after).filter(is_weekday);
                let nearest = match self.direction.unwrap_or(direction) {
                    Direction::Future => dates.find(|date| now < date.to_datetime(clock)),
                    Direction::Past => dates.rfind(|date| date.to_datetime(clock) <= now),
                };
                nearest.ok_or(FORMATS)?
            }
            _ => return Err(FORMATS),
        };
        if is_weekday(&date) {
            Ok(date.to_datetime(clock))
        } else {
            Err("that date is another weekday: leave out the weekday")
        }
    }
}

/// `None` if the part is set already.
fn set<T>(part: &mut Option<T>, value: T) -> Option<()> {
    part.is_none().then(|| *part = Some(value))
}

/// The index of a name, of which three letters are enough.
fn position(word: &str, names: &[&str]) -> Option<i8> {
    let word = word.trim_end_matches('.');
    let index = names.iter().position(|name| word.len() >= 3 && name.starts_with(word));
    index?.try_into().ok()
}

/// Such as `z`, `+01:00` and `-0500`.
fn offset(text: &str) -> Option<Offset> {
    if text == "z" {
        return Some(Offset::UTC);
    }
    let time = format!("2000-01-01T00:00{text}");
    let pieces = jiff::fmt::temporal::Pieces::parse(&time).ok()?;
    let is_plain = pieces.time_zone_annotation().is_none();
    pieces.to_numeric_offset().filter(|_| is_plain)
}

/// Whether it is a date such as `01/02/2027`.
fn has_year_after_slashes(word: &str) -> bool {
    let numbers: Vec<&str> = word.split('/').collect();
    numbers.len() == 3 && numbers[0].len() <= 2 && word.starts_with(|c: char| c.is_ascii_digit())
}
