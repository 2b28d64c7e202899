//! Rewrites the cron expressions of other schedulers to the syntax that schedules store.
//!
//! Nodes of all versions evaluate that syntax, and it is checked there. An expression that has it stays as it is. Start
//! at [`parse`].

use std::time::Duration;

use crate::{duration, text};

pub(crate) const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
pub(crate) const WEEKDAYS: [&str; 7] = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];

/// The values of one field.
#[derive(Clone, Copy)]
struct Field {
    unit: &'static str,
    first: usize,
    count: usize,
    names: &'static [&'static str],
}

const fn field(unit: &'static str, first: usize, count: usize, names: &'static [&'static str]) -> Field {
    Field { unit, first, count, names }
}

/// An expression with five fields lacks the first. A seventh one has the years.
const FIELDS: [Field; 6] = [
    field("seconds", 0, 60, &[]),
    field("minutes", 0, 60, &[]),
    field("hours", 0, 24, &[]),
    field("days", 1, 31, &[]),
    field("months", 1, 12, &MONTHS),
    field("days", 0, 7, &WEEKDAYS),
];

/// The name of each field, and its values with examples.
const EXPLANATIONS: [(&str, &str); 7] = [
    ("second", "0 to 59, such as `0`, `0,30` or `*/10`"),
    ("minute", "0 to 59, such as `0`, `0,30` or `*/15`"),
    ("hour", "0 to 23, such as `0` for midnight, `9-17` or `*/6`"),
    ("day of the month", "1 to 31, such as `1`, `1,15` or `L` for the last"),
    ("month", "1 to 12 or a name, such as `1`, `JAN-MAR` or `*/3`"),
    ("weekday", "0 to 7 or a name, such as `0` for Sunday or `MON-FRI`"),
    ("year", "`*` or a year, such as `2027`"),
];

/// The meaning of an expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expression {
    /// Times of the calendar.
    Times {
        /// The expression in the stored syntax.
        fields: String,
        /// The zone from a prefix such as `CRON_TZ=Europe/Berlin`.
        zone: Option<String>,
    },
    /// An interval, from an expression such as `@every 5m`.
    Every(Duration),
}

/// Reads an expression. The error is the reason why it would not do what it seems to say.
pub fn parse(expression: &str) -> Result<Expression, String> {
    let mut rest = text::unquoted(expression);
    let mut zone = None;
    if let Some((first, after)) = rest.split_once(char::is_whitespace)
        && let Some((name, value)) = first.split_once('=')
        && ["CRON_TZ", "TZ"].contains(&&*name.to_ascii_uppercase())
    {
        zone = Some(text::unquoted(value).to_owned());
        rest = after.trim_start();
    }
    if let Some((first, interval)) = rest.split_at_checked("@every".len())
        && first.eq_ignore_ascii_case("@every")
    {
        return duration::explained(interval.trim()).map(Expression::Every);
    }
    let joined = rest.split(',').map(str::trim).collect::<Vec<_>>().join(",");
    let mut parts: Vec<String> = joined.split_whitespace().map(str::to_owned).collect();
    let known = match parts.len() {
        5 => &FIELDS[1..],
        6 | 7 => &FIELDS[..],
        _ => &[],
    };
    for (part, field) in parts.iter_mut().zip(known) {
        let items = part.split(',').map(|item| field.rewrite(item));
        *part = items.collect::<Result<Vec<_>, _>>()?.join(",");
    }
    let fields = if zone.is_none() && expression.split_whitespace().eq(parts.iter().map(String::as_str)) {
        expression.to_owned()
    } else {
        parts.join(" ")
    };
    Ok(Expression::Times { fields, zone })
}

/// Why an expression in the stored syntax is invalid. `is_valid` checks other expressions, to find the field at fault.
pub fn fault(expression: &str, is_valid: impl Fn(&str) -> bool) -> String {
    let parts: Vec<&str> = expression.split_whitespace().collect();
    let first = match parts.len() {
        1 if parts[0].starts_with('@') => {
            return "use @hourly, @daily, @weekly, @monthly, @yearly or `@every 5m`".to_owned();
        }
        5 => 1,
        6 | 7 => 0,
        count => {
            return format!(
                "it needs 5 fields and has {count}: use minute, hour, day, month and weekday, such as `0 9 * * MON-FRI`"
            );
        }
    };
    let is_valid_alone = |index: usize| {
        let mut alone = vec!["*"; parts.len()];
        alone[index] = parts[index];
        is_valid(&alone.join(" "))
    };
    let Some(index) = (0..parts.len()).find(|index| !is_valid_alone(*index)) else {
        return "its fields contradict each other".to_owned();
    };
    let (name, values) = EXPLANATIONS[first + index];
    format!("the {name} cannot be '{}': use {values}", text::excerpt(parts[index]))
}

impl Field {
    /// Rewrites one item of a list.
    fn rewrite(self, item: &str) -> Result<String, String> {
        let item = self.with_short_names(item);
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (range, step.parse::<usize>().ok().filter(|step| *step > 0)),
            None => (&*item, Some(1)),
        };
        let Some(step) = step else { return Ok(item) };
        let unit = self.unit;
        let last = self.first + self.count - 1;
        if self.count < step {
            return Err(format!(
                "`/{step}` does not mean every {step} {unit}, because the field starts again after {}: use an interval",
                self.count
            ));
        }
        let Some((from, to)) = range.split_once('-') else {
            return Ok(match self.value(range).filter(|_| range != item) {
                Some(from) if from == self.first => format!("*/{step}"),
                Some(from) => format!("{from}-{}/{step}", last.max(from)),
                None => item,
            });
        };
        Ok(match (self.value(from), self.value(to)) {
            // The stored syntax has ranges that end with Sunday.
            (Some(from), Some(end)) if end < from && !to.eq_ignore_ascii_case("sun") => {
                let values = (from..=last).chain(self.first..=end).step_by(step);
                values.map(|value| value.to_string()).collect::<Vec<_>>().join(",")
            }
            _ => item,
        })
    }

    /// Shortens names such as `Monday` and `Sept` to three letters.
    fn with_short_names(self, item: &str) -> String {
        let characters: Vec<char> = item.chars().collect();
        let words = characters.chunk_by(|a, b| a.is_alphabetic() == b.is_alphabetic());
        let shorten = |word: &[char]| {
            let text = String::from_iter(word).to_ascii_lowercase();
            let is_name = word.len() > 3 && self.names.iter().any(|name| name.starts_with(&text));
            String::from_iter(if is_name { &word[..3] } else { word })
        };
        words.map(shorten).collect()
    }

    /// A valid number or short name.
    fn value(self, text: &str) -> Option<usize> {
        let named = self.names.iter().position(|name| name[..3].eq_ignore_ascii_case(text));
        let value = named.map(|index| self.first + index).or(text.parse().ok())?;
        // Sunday is also 7.
        let end = self.first + self.count + usize::from(self.names == WEEKDAYS);
        (self.first..end).contains(&value).then_some(value)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn times(fields: &str, zone: Option<&str>) -> Expression {
        let fields = fields.to_owned();
        let zone = zone.map(str::to_owned);
        Expression::Times { fields, zone }
    }

    #[test]
    fn other_dialects_are_rewritten() {
        let table = [
            ("0/15 * * * *", "*/15 * * * *"),
            ("0 5/20 * * * ?", "0 5-59/20 * * * ?"),
            ("0 9 * Sept Monday-Friday", "0 9 * Sep Mon-Fri"),
            ("0 9 * * FRI-MON", "0 9 * * 5,6,0,1"),
            ("0 22-2 * NOV-FEB *", "0 22,23,0,1,2 * 11,12,1,2 *"),
            ("0 21-3/2 * * *", "0 21,23,1,3 * * *"),
            ("0 9, 17 * * *", "0 9,17 * * *"),
            ("'0 2 * * *'", "0 2 * * *"),
        ];
        for (text, stored) in table {
            assert_eq!(parse(text), Ok(times(stored, None)), "{text}");
        }
        let zoned = times("@daily", Some("Europe/Berlin"));
        assert_eq!(parse("CRON_TZ=Europe/Berlin @daily"), Ok(zoned));
        assert_eq!(parse("@every 5m"), Ok(Expression::Every(Duration::from_secs(300))));
    }

    #[test]
    fn the_stored_syntax_and_mistakes_stay_as_they_are() {
        for text in ["0  2 * * fri-SUN", "*/60 * L * FRIL", "0 0 15W * 5#2", "61-2 * * * *", "x"] {
            assert_eq!(parse(text), Ok(times(text, None)));
        }
    }

    #[test]
    fn a_step_beyond_its_field_is_rejected() {
        let reason = parse("*/90 * * * *").unwrap_err();
        assert!(reason.contains("not mean every 90 minutes"), "{reason}");
        assert!(parse("0 */36 * * *").is_err());
    }
}
