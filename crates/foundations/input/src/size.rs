//! Sizes, such as `32 MiB`, `2Gi` and `4096`. As in Kubernetes, only units with an `i` are powers of 1024.

use std::fmt;
use std::str::FromStr;

use bytesize::{ByteSize, Unit};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A size in bytes, such as `32 MiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteCount(pub u64);

/// A text that is not a size.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid size '{0}': use a format such as 32 MiB, 512MB or 4096")]
pub struct ByteCountError(pub String);

impl ByteCount {
    /// `count` times 1024 bytes.
    pub const fn kib(count: u64) -> Self {
        Self(count << 10)
    }

    /// `count` times 1024 KiB.
    pub const fn mib(count: u64) -> Self {
        Self(count << 20)
    }

    /// The size as a `usize`, or the largest one on a machine with a smaller address space.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

/// The exact size, in the largest unit that divides it. `bytesize` would round a dumped configuration.
impl fmt::Display for ByteCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut units = [Unit::TebiByte, Unit::GibiByte, Unit::MebiByte, Unit::KibiByte].into_iter();
        let unit = units.find(|unit| self.0 != 0 && self.0.is_multiple_of(unit.bytes())).unwrap_or(Unit::Byte);
        write!(f, "{} {}", self.0 / unit.bytes(), unit.symbol())
    }
}

impl FromStr for ByteCount {
    type Err = ByteCountError;

    fn from_str(text: &str) -> Result<Self, ByteCountError> {
        // A copied size can have a no-break space, and one from a file a line break.
        let size = text.replace(char::is_whitespace, " ").parse::<ByteSize>();
        // The parser returns the maximum for any larger size.
        let size = size.ok().filter(|size| *size < ByteSize::MAX);
        size.map(|size| Self(size.as_u64())).ok_or_else(|| ByteCountError(text.to_owned()))
    }
}

impl Serialize for ByteCount {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ByteCount {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl de::Visitor<'_> for Visitor {
            type Value = ByteCount;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a size such as \"32 MiB\"")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<ByteCount, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_u64<E: de::Error>(self, bytes: u64) -> Result<ByteCount, E> {
                Ok(ByteCount(bytes))
            }

            fn visit_i64<E: de::Error>(self, bytes: i64) -> Result<ByteCount, E> {
                let count = u64::try_from(bytes).map(ByteCount);
                count.map_err(|_| E::custom(ByteCountError(bytes.to_string())))
            }
        }

        from.deserialize_any(Visitor)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn common_formats_of_sizes_are_parsed() {
        let bytes = |text: &str| text.parse::<ByteCount>().unwrap().0;
        assert_eq!(bytes("4096"), 4096);
        assert_eq!(bytes("0"), 0);
        assert_eq!(bytes("32 MiB"), 32 << 20);
        assert_eq!(bytes("512MB"), 512_000_000);
        assert_eq!(bytes("1.5 GiB"), 3 << 29);
        assert_eq!(bytes(" 2gib "), 2 << 30);
        assert_eq!(bytes("2G"), 2_000_000_000);
        assert_eq!(bytes("2Gi"), 2 << 30);
        assert_eq!(bytes("512Mi\r"), 512 << 20);
        assert_eq!(bytes("32\u{a0}MiB"), 32 << 20);
        assert_eq!(bytes("2.01 kB"), 2010);
        for wrong in ["", "MiB", "1 MiBs", "-1", "1..5 MB", "1_000", "99999999 TiB", "1e3", "1,024 MB", "1 iB"] {
            assert_eq!(wrong.parse::<ByteCount>(), Err(ByteCountError(wrong.to_owned())));
        }
    }

    #[test]
    fn formatted_sizes_are_parsed() {
        for (bytes, text) in
            [(0, "0 B"), (1023, "1023 B"), (1 << 10, "1 KiB"), (3 << 29, "1536 MiB"), (1 << 40, "1 TiB")]
        {
            assert_eq!(ByteCount(bytes).to_string(), text);
            assert_eq!(text.parse(), Ok(ByteCount(bytes)));
        }
    }
}
