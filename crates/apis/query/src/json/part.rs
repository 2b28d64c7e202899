//! Finds one member or item of a JSON text, without building a tree of the others. Start at [`part_of`].

use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The text of the member with the name `step`, or of the item with that index. Of several members with one name, the
/// last counts. `None` if there is no such part, or if `json` is invalid.
pub(crate) fn part_of<'a>(json: &'a str, step: &str) -> Option<&'a str> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let part = parser.deserialize_any(Part(step)).ok()?;
    parser.end().ok()?;
    part.map(RawValue::get)
}

struct Part<'a>(&'a str);

impl<'de> Visitor<'de> for Part<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(is_wanted) = members.next_key_seed(IsName(self.0))? {
            let value = members.next_value()?;
            found = is_wanted.then_some(value).or(found);
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let wanted = self.0.parse::<usize>().ok();
        let mut found = None;
        let mut index = 0;
        while let Some(item) = items.next_element()? {
            found = (Some(index) == wanted).then_some(item).or(found);
            index += 1;
        }
        Ok(found)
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
        for (json, step, part) in [
            (r#" {"a": [1, 2] , "b": 3} "#, "a", Some("[1, 2]")),
            (r#"{"\u0061": null}"#, "a", Some("null")),
            (r#"{"a": 1, "a": 2}"#, "a", Some("2")),
            (r#"{"1": "one"}"#, "1", Some(r#""one""#)),
            ("[5, 6]", "1", Some("6")),
            ("[5, 6]", "2", None),
            ("[5, 6]", "a", None),
            (r#""a""#, "a", None),
            (r#"{"a": 1, "b": }"#, "a", None),
            (r#"{"a": 1} x"#, "a", None),
        ] {
            assert_eq!(part_of(json, step), part, "{json}");
        }
    }
}
