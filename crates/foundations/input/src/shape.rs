//! Finds out what a type expects at a place of a document, so that other spellings of its names can be read.
//!
//! It lets the type deserialize a document that contains only that place, and stops at the first request for a value.
//! Start at [`at`].

use std::iter::once;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};

/// The part of a path that stands for any item of a list.
pub const ITEM: &str = "[]";

/// What a type expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("only the shape is read")]
pub enum Shape {
    /// A table with these names.
    Fields(&'static [&'static str]),
    /// One of these names.
    Choices(&'static [&'static str]),
    /// A list.
    List,
    /// A whole number.
    Whole {
        /// The lowest value.
        min: u64,
        /// The highest value.
        max: u64,
    },
    /// `true` or `false`.
    Flag,
    /// Anything else, including tables whose names users choose.
    Other,
}

/// The shape of `T` at the end of `path`.
pub fn at<T: DeserializeOwned>(path: &[&str]) -> Shape {
    T::deserialize(Probe(path)).err().unwrap_or(Shape::Other)
}

impl de::Error for Shape {
    fn custom<M: std::fmt::Display>(_: M) -> Self {
        Self::Other
    }
}

/// The rest of the path.
struct Probe<'a>(&'a [&'a str]);

impl<'de> IntoDeserializer<'de, Shape> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Only the types that are never zero reject it.
fn whole<'de, V: Visitor<'de>>(visitor: V, max: u64) -> Result<V::Value, Shape> {
    let min = visitor.visit_u64::<Shape>(0).is_err().into();
    Err(Shape::Whole { min, max })
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Shape;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Shape> {
        Err(Shape::Other)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Shape> {
        Err(Shape::Flag)
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        whole(visitor, u8::MAX.into())
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        whole(visitor, u16::MAX.into())
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        whole(visitor, u32::MAX.into())
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        whole(visitor, u64::MAX)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Shape> {
        match self.0 {
            [] => Err(Shape::List),
            [_, rest @ ..] => visitor.visit_seq(SeqDeserializer::new(once(Probe(rest)))),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Shape> {
        match self.0 {
            [] => Err(Shape::Fields(fields)),
            [name, rest @ ..] => visitor.visit_map(MapDeserializer::new(once((*name, Probe(rest))))),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Shape> {
        Err(match self.0 {
            [] => Shape::Choices(variants),
            _ => Shape::Other,
        })
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u128 f32 f64 char str string bytes byte_buf unit
        unit_struct newtype_struct tuple tuple_struct map identifier ignored_any
    }
}

#[cfg(test)]
#[expect(dead_code, reason = "only the shapes are used")]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Deserialize)]
    struct Outer {
        items: Option<Vec<Inner>>,
        labels: BTreeMap<String, String>,
    }

    #[derive(Deserialize)]
    struct Inner {
        mode: Mode,
        count: Option<std::num::NonZeroU8>,
    }

    #[derive(Deserialize)]
    enum Mode {
        On,
        Off,
    }

    #[test]
    fn each_place_has_its_shape() {
        assert_eq!(at::<Outer>(&[]), Shape::Fields(&["items", "labels"]));
        assert_eq!(at::<Outer>(&["items"]), Shape::List);
        assert_eq!(at::<Outer>(&["items", ITEM]), Shape::Fields(&["mode", "count"]));
        assert_eq!(at::<Outer>(&["items", ITEM, "count"]), Shape::Whole { min: 1, max: 255 });
        assert_eq!(at::<Outer>(&["items", ITEM, "mode"]), Shape::Choices(&["On", "Off"]));
        assert_eq!(at::<Outer>(&["labels"]), Shape::Other);
        assert_eq!(at::<Outer>(&["unknown"]), Shape::Other);
    }
}
