//! JSON whose numbers keep each digit, which a [`serde_json::Value`] would round. Start at [`ExactJson::parse`].

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::value::RawValue;

/// Prints like a `Value`: with sorted keys, and indented with `{:#}`.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum ExactJson {
    Object(BTreeMap<String, Self>),
    Array(Vec<Self>),
    Number(Box<RawValue>),
    Other(serde_json::Value),
}

impl ExactJson {
    pub(super) fn parse(text: &str) -> serde_json::Result<Self> {
        // Limits the depth, which a raw value does not.
        serde_json::from_str::<serde_json::Value>(text)?;
        Self::of(serde_json::from_str(text)?)
    }

    fn of(raw: &RawValue) -> serde_json::Result<Self> {
        let text = raw.get();
        Ok(match text.bytes().next() {
            Some(b'{') => {
                let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
                let fields = fields.into_iter().map(|(name, value)| Ok((name, Self::of(value)?)));
                Self::Object(fields.collect::<serde_json::Result<_>>()?)
            }
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(text)?;
                Self::Array(items.into_iter().map(Self::of).collect::<Result<_, _>>()?)
            }
            Some(b'-' | b'0'..=b'9') => Self::Number(raw.to_owned()),
            _ => Self::Other(serde_json::from_str(text)?),
        })
    }

    /// A number that a `Value` would print with other digits.
    pub(super) fn inexact_number(&self) -> Option<&str> {
        match self {
            Self::Object(fields) => fields.values().find_map(Self::inexact_number),
            Self::Array(items) => items.iter().find_map(Self::inexact_number),
            Self::Number(raw) => {
                let printed = serde_json::from_str::<serde_json::Number>(raw.get()).map(|number| number.to_string());
                Some(raw.get()).filter(|written| !printed.is_ok_and(|printed| printed == *written))
            }
            Self::Other(_) => None,
        }
    }
}

impl fmt::Display for ExactJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if f.alternate() { serde_json::to_string_pretty(self) } else { serde_json::to_string(self) };
        f.write_str(&text.map_err(|_| fmt::Error)?)
    }
}
