//! Whole numbers, such as `1200`, `1,200` and `1200.0`. Start at [`parse`].
//!
//! Libraries for numbers need a locale, while this parser rejects what two locales would read differently.

use std::num::{NonZeroU32, NonZeroU64};
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::decimal::Decimal;

/// Larger maximums come from a type, and only confuse users.
const SHOWN_MAX: u64 = u16::MAX as u64;

/// Why a text is not an allowed number. The caller names the text and its field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NumberError(String);

/// A type of whole numbers without a sign.
pub trait Whole: FromStr {
    /// Its values.
    const RANGE: RangeInclusive<u64>;
}

macro_rules! whole {
    ($($type:ty: $range:expr),*) => {
        $(impl Whole for $type {
            const RANGE: RangeInclusive<u64> = $range;
        })*
    };
}

whole!(
    u8: 0..=u8::MAX as u64,
    u16: 0..=u16::MAX as u64,
    u32: 0..=u32::MAX as u64,
    u64: 0..=u64::MAX,
    usize: 0..=usize::MAX as u64,
    NonZeroU32: 1..=u32::MAX as u64,
    NonZeroU64: 1..=u64::MAX
);

/// Parses any value of `T`.
pub fn parse<T: Whole>(text: &str) -> Result<T, NumberError> {
    within(text, T::RANGE)
}

/// Parses a value of `T` above zero.
pub fn positive<T: Whole>(text: &str) -> Result<T, NumberError> {
    within(text, 1..=*T::RANGE.end())
}

/// Parses a value of `T` in `range`.
pub fn within<T: Whole>(text: &str, range: RangeInclusive<u64>) -> Result<T, NumberError> {
    let text = text.trim();
    let min = *range.start();
    let max = *range.end();
    if has_point_of_thousands(text) {
        let hint = "the point can separate thousands or a fraction: remove it";
        return Err(NumberError(hint.to_owned()));
    }
    let number = value(text);
    let allowed = number.filter(|number| (u128::from(min)..=u128::from(max)).contains(number));
    let parsed = allowed.and_then(|number| number.to_string().parse().ok());
    parsed.ok_or_else(|| {
        let is_too_large = number.is_some_and(|number| u128::from(max) < number);
        NumberError(if max <= SHOWN_MAX || is_too_large {
            format!("use a whole number from {min} to {max}")
        } else {
            format!("use a whole number of at least {min}, such as {}", min.max(10))
        })
    })
}

/// Whether the text contains a number such as `1.000`, which is a thousand in many countries.
pub fn has_point_of_thousands(text: &str) -> bool {
    has_thousands(text, '.')
}

/// Whether the text contains a number in which `mark` can separate thousands or a fraction.
pub(crate) fn has_thousands(text: &str, mark: char) -> bool {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != mark);
    numbers.any(|number| is_grouped(number, mark))
}

/// Whether `mark` divides the digits into groups of three.
fn is_grouped(number: &str, mark: char) -> bool {
    number.split_once(mark).is_some_and(|(first, rest)| {
        (1..=3).contains(&first.len()) && !first.starts_with('0') && rest.split(mark).all(|group| group.len() == 3)
    })
}

/// `None` unless it is a whole number without a minus.
fn value(text: &str) -> Option<u128> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let whole = digits.split('.').next().unwrap_or_default();
    let marks = [',', ' ', '\'', '\u{a0}', '\u{202f}'];
    let digits = match marks.into_iter().find(|mark| is_grouped(whole, *mark)) {
        Some(mark) => digits.replace(mark, ""),
        None => digits.to_owned(),
    };
    let (number, _) = Decimal::split(&digits).filter(|(_, rest)| rest.is_empty())?;
    let scaled = number.numerator.checked_mul(10_u128.checked_pow(exponent.parse().ok()?)?)?;
    scaled.is_multiple_of(number.denominator).then(|| scaled / number.denominator)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_number_have_one_value() {
        for text in ["1200", " +1200\r", "1200.0", "1,200", "1,200.00", "1 200", "1'200", "1_200", "1.2e3"] {
            assert_eq!(parse::<u16>(text), Ok(1200), "{text}");
        }
        assert_eq!(parse("18446744073709551615"), Ok(u64::MAX));
    }

    #[test]
    fn an_error_names_the_allowed_numbers() {
        let hint = |text| parse::<NonZeroU32>(text).unwrap_err().to_string();
        for text in ["0", "", "-1", "1.5", "1,5", "12,00", "ten", "10s", "1e-1"] {
            let expected = "use a whole number of at least 1, such as 10";
            assert_eq!(hint(text), expected, "{text}");
        }
        assert_eq!(hint("1e10"), "use a whole number from 1 to 4294967295");
        assert!(hint("1.000").contains("thousands"));
        let small = positive::<u8>("0").unwrap_err();
        assert_eq!(small.to_string(), "use a whole number from 1 to 255");
    }
}
