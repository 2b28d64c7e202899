//! Converts values to the floating-point numbers that gauges take.

#[expect(clippy::cast_precision_loss, reason = "gauges are floats; log positions stay below 2^53")]
pub(super) fn number(value: u64) -> f64 {
    value as f64
}

pub(super) fn count(value: usize) -> f64 {
    number(value as u64)
}

/// 1 for `true`, 0 for `false`.
pub(super) fn flag(value: bool) -> f64 {
    f64::from(u8::from(value))
}
