//! Numbers with a fraction, without the rounding of floating point.

/// The digits of a fraction that cannot overflow.
const FRACTION_DIGITS_MAX: usize = 9;

/// A number such as `12`, `1.5`, `.5` or `1_000`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Decimal {
    pub(crate) numerator: u128,
    /// A power of ten.
    pub(crate) denominator: u128,
}

impl Decimal {
    /// Splits a text into the number at its start and the rest.
    pub(crate) fn split(text: &str) -> Option<(Self, &str)> {
        let is_part = |c: char| c.is_ascii_digit() || c == '.' || c == '_';
        let (number, rest) = text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()));
        let number = number.replace('_', "");
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        if number.ends_with('.') || fraction.len() > FRACTION_DIGITS_MAX {
            return None;
        }
        let decimal = Self {
            numerator: [whole, fraction].concat().parse().ok()?,
            denominator: 10_u128.pow(u32::try_from(fraction.len()).ok()?),
        };
        Some((decimal, rest.trim_start()))
    }

    /// The product, rounded down.
    pub(crate) fn times(self, factor: u64) -> Option<u64> {
        u64::try_from(self.numerator.checked_mul(factor.into())? / self.denominator).ok()
    }
}
