//! The text form of ids, `<prefix>_1<base62>`: see `docs/reference/service-protocol.md`, "Identifiers".

/// Why a string is not a valid ID of the expected kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// The string does not start with a prefix and an underscore.
    #[error("bad format")]
    BadFormat,
    /// The ID has another kind.
    #[error("id doesn't match the expected type")]
    WrongPrefix {
        /// The expected prefix.
        expected: &'static str,
    },
    /// The prefix is unknown.
    #[error("unrecognized resource type: {0}")]
    UnknownPrefix(String),
    /// The character after the underscore is not `1`.
    #[error("unrecognized codec version")]
    UnknownVersion,
    /// The ID is too long or too short.
    #[error("bad length")]
    BadLength {
        /// The expected number of characters.
        expected: usize,
        /// The actual number of characters.
        actual: usize,
    },
    /// A character is invalid, or the number is too large.
    #[error("base62 decode error")]
    BadDigits,
}

/// The prefixes of all kinds of IDs, including those that only other servers use.
const PREFIXES: [&str; 8] = ["inv", "dp", "sub", "sign", "prom", "snap", "mut", "vq"];

const ALPHABET: &[u8; 62] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// Number of base-62 digits of a 64-bit number.
pub(crate) const U64_DIGITS: usize = 11;
/// Number of base-62 digits of a 128-bit number.
pub(crate) const U128_DIGITS: usize = 22;

/// Appends `value` in base 62, left-padded with `0` to `width` characters.
fn push_base62(out: &mut String, mut value: u128, width: usize) {
    let mut digits = [b'0'; U128_DIGITS];
    // A division of 128 bits is slow, so each one yields the ten digits that fit into 64 bits.
    const TEN_DIGITS: u128 = 62_u128.pow(10);
    for group in digits[..width].rchunks_mut(10) {
        let mut part = (value % TEN_DIGITS) as u64;
        value /= TEN_DIGITS;
        for slot in group.iter_mut().rev() {
            *slot = ALPHABET[(part % 62) as usize];
            part /= 62;
        }
        debug_assert_eq!(part, 0, "the width must fit all values of the type");
    }
    out.push_str(str::from_utf8(&digits[..width]).expect("the alphabet is ASCII"));
}

/// Appends eight bytes, interpreted as a little-endian number, in base 62.
pub(crate) fn push_u64(out: &mut String, bytes: [u8; 8]) {
    push_base62(out, u128::from(u64::from_le_bytes(bytes)), U64_DIGITS);
}

/// Appends sixteen bytes, interpreted as a little-endian number, in base 62.
pub(crate) fn push_u128(out: &mut String, bytes: [u8; 16]) {
    push_base62(out, u128::from_le_bytes(bytes), U128_DIGITS);
}

fn parse_base62(text: &str) -> Result<u128, IdError> {
    text.bytes().try_fold(0u128, |value, byte| {
        let digit = match byte {
            b'0'..=b'9' => byte - b'0',
            b'a'..=b'z' => byte - b'a' + 10,
            b'A'..=b'Z' => byte - b'A' + 36,
            _ => return Err(IdError::BadDigits),
        };
        value.checked_mul(62).and_then(|value| value.checked_add(u128::from(digit))).ok_or(IdError::BadDigits)
    })
}

/// Parses the output of [`push_u64`].
pub(crate) fn parse_u64(text: &str) -> Result<[u8; 8], IdError> {
    let value = u64::try_from(parse_base62(text)?).map_err(|_| IdError::BadDigits)?;
    Ok(value.to_le_bytes())
}

/// Parses the output of [`push_u128`].
pub(crate) fn parse_u128(text: &str) -> Result<[u8; 16], IdError> {
    Ok(parse_base62(text)?.to_le_bytes())
}

/// Removes `prefix_1` and returns the rest.
pub(crate) fn strip_prefix<'a>(text: &'a str, prefix: &'static str) -> Result<&'a str, IdError> {
    let (found, rest) = text.split_once('_').ok_or(IdError::BadFormat)?;
    if found != prefix {
        return Err(if PREFIXES.contains(&found) {
            IdError::WrongPrefix { expected: prefix }
        } else {
            IdError::UnknownPrefix(found.to_owned())
        });
    }
    if rest.is_empty() {
        return Err(IdError::BadLength { expected: 1, actual: 0 });
    }
    rest.strip_prefix('1').ok_or(IdError::UnknownVersion)
}

/// Checks that the body has the `expected` length. Also rejects non-ASCII bodies, so that callers
/// can split the string at any byte.
pub(crate) fn check_length(text: &str, body: &str, expected: usize) -> Result<(), IdError> {
    if !body.is_ascii() {
        return Err(IdError::BadDigits);
    }
    if body.len() != expected {
        return Err(IdError::BadLength { expected: text.len() - body.len() + expected, actual: text.len() });
    }
    Ok(())
}
