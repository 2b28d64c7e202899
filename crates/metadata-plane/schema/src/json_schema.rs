//! The JSON Schema of a handler's input or output.

use std::sync::Arc;

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

/// A JSON Schema as text, which clones share. Only the admin API looks inside it, and a parsed schema needs more than ten
/// times the memory.
#[derive(Debug, Clone)]
pub struct JsonSchema(pub(crate) Arc<RawValue>);

impl JsonSchema {
    /// Parses the schema. The result is `null` for a text that no registration accepts, such as one that is nested too
    /// deeply.
    pub fn to_value(&self) -> Value {
        serde_json::from_str(self.0.get()).unwrap_or_default()
    }
}

impl From<&Value> for JsonSchema {
    fn from(schema: &Value) -> Self {
        Self(to_raw_value(schema).expect("each value has a text").into())
    }
}

impl PartialEq for JsonSchema {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
    }
}
