//! Finds a part of a JSON text in one pass, without building a tree of the rest. Start at [`part_of`].

use std::fmt;

use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize as _, Deserializer};
use serde_json::value::RawValue;

/// The text at a path of names and indexes. Of several members with one name, the last counts. `None` if there is no
/// such part, or if `json` is invalid.
pub(crate) fn part_of<'a>(json: &'a str, path: &[&str]) -> Option<&'a str> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let part = Path(path).deserialize(&mut parser).ok()?;
    parser.end().ok()?;
    part.map(RawValue::get)
}

struct Path<'a>(&'a [&'a str]);

impl<'de> DeserializeSeed<'de> for Path<'_> {
    type Value = Option<&'de RawValue>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        match self.0.split_first() {
            Some((step, rest)) => deserializer.deserialize_any(Part { step, rest }),
            None => <&RawValue>::deserialize(deserializer).map(Some),
        }
    }
}

/// Finds the `rest` of a path in the member or item `step`.
struct Part<'a> {
    step: &'a str,
    rest: &'a [&'a str],
}

impl<'de> Visitor<'de> for Part<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(is_wanted) = members.next_key_seed(IsName(self.step))? {
            if is_wanted {
                found = members.next_value_seed(Path(self.rest))?;
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        if let Ok(index) = self.step.parse::<usize>() {
            for _ in 0..index {
                if items.next_element::<IgnoredAny>()?.is_none() {
                    return Ok(None);
                }
            }
            found = items.next_element_seed(Path(self.rest))?.flatten();
        }
        IgnoredAny.visit_seq(items)?;
        Ok(found)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Self::Value, E> {
        Ok(None)
    }
}

/// Compares the name of a member, without copying it.
struct IsName<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for IsName<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for IsName<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<bool, E> {
        Ok(name == self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_found_only_in_valid_json() {
        for (json, path, part) in [
            (r#" {"a": [1, 2] , "b": 3} "#, "a", Some("[1, 2]")),
            (r#"{"\u0061": null}"#, "a", Some("null")),
            (r#"{"a": 1, "a": 2}"#, "a", Some("2")),
            (r#"{"1": "one"}"#, "1", Some(r#""one""#)),
            ("[5, 6]", "1", Some("6")),
            ("[5, 6]", "2", None),
            ("[5, 6]", "9", None),
            ("[5, 6]", "a", None),
            (r#"{"a": [0, {"b": true}, 2], "b": 1}"#, "a.1.b", Some("true")),
            (r#"{"a": 1.5, "a": {"b": 2}}"#, "a.b", Some("2")),
            (r#"{"a": {"b": 2}, "a": null}"#, "a.b", None),
            (r#""a""#, "a", None),
            (r#"{"a": 1, "b": }"#, "a", None),
            (r#"{"a": 1} x"#, "a", None),
        ] {
            assert_eq!(part_of(json, &Vec::from_iter(path.split('.'))), part, "{json}");
        }
    }
}
