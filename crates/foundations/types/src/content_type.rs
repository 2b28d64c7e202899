//! Compares content types.
//!
//! The state machine compares whatever text a client has sent, so the `mime` crate, which rejects some, does not fit.

/// Whether two content types are the same, apart from their parameters and their case.
pub fn is_same_type(one: &str, other: &str) -> bool {
    without_parameters(one).eq_ignore_ascii_case(without_parameters(other))
}

/// A content type such as `text/plain` without the `; charset=utf-8` that can follow it.
pub fn without_parameters(content_type: &str) -> &str {
    content_type.split(';').next().unwrap_or_default().trim()
}
