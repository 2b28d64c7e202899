//! Responses of the server in the output of `--json`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

/// A response with its JSON, which also has the fields that this version does not know.
#[derive(Deserialize)]
pub(crate) struct WithJson<T> {
    // Before `body`, which consumes its fields.
    #[serde(flatten)]
    pub(crate) json: Value,
    #[serde(flatten)]
    pub(crate) body: T,
}

/// A user's value as the members of an object: `name` has it as JSON with all its digits, or else as a text. Other
/// bytes are in hexadecimal there, and again in a member that ends with `_base64`.
pub(crate) fn members(name: &str, bytes: &[u8]) -> BTreeMap<String, Box<RawValue>> {
    let Ok(text) = str::from_utf8(bytes) else {
        let base64 = (format!("{name}_base64"), raw(&BASE64_STANDARD.encode(bytes)));
        return BTreeMap::from([(name.to_owned(), raw(&format!("0x{}", hex::encode(bytes)))), base64]);
    };
    BTreeMap::from([(name.to_owned(), serde_json::from_str(text).unwrap_or_else(|_| raw(&text)))])
}

/// A value beside those that must keep their digits.
pub(crate) fn raw(value: &impl Serialize) -> Box<RawValue> {
    serde_json::value::to_raw_value(value).expect("the names of all members are texts")
}

/// The items of the list in a field.
pub(crate) fn items(json: &Value, field: &str) -> Vec<Value> {
    json[field].as_array().cloned().unwrap_or_default()
}

/// Removes the trailing zeros that the server writes from the times at these JSON pointers.
pub(crate) fn with_short_times(mut json: Value, pointers: &[&str]) -> Value {
    for pointer in pointers {
        if let Some(time) = json.pointer_mut(pointer)
            && let Ok(at) = Timestamp::deserialize(&*time)
        {
            *time = at.to_string().into();
        }
    }
    json
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_admin_types::traffic::RampTotals;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_response_of_another_version_is_printed_as_it_is() {
        let sent = json!({
            "attempted": 3, "failing": 1, "succeeded": 2, "failed": 0, "interrupted": 0, "unfinished": 1, "overdue": 0,
            "of_a_later_version": true,
        });
        let WithJson::<RampTotals> { json, body } = serde_json::from_value(sent.clone()).unwrap();
        assert_eq!((json, body.attempted, body.succeeded), (sent, 3, 2));
    }

    #[test]
    fn only_the_named_times_lose_their_zeros() {
        let long = "2027-01-31T09:00:00.120000000Z";
        assert_eq!(
            with_short_times(json!({"at": long, "key": long}), &["/at", "/until"]),
            json!({"at": "2027-01-31T09:00:00.12Z", "key": long})
        );
    }
}
