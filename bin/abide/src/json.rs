//! Responses of the server in the output of `--json`.

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

/// A response with its JSON, which also has the fields that this version does not know.
#[derive(Deserialize)]
pub(crate) struct WithJson<T> {
    // Before `body`, which consumes its fields.
    #[serde(flatten)]
    pub(crate) json: Value,
    #[serde(flatten)]
    pub(crate) body: T,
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
        let sent = json!({"attempted": 3, "failing": 1, "of_a_later_version": true});
        let WithJson::<RampTotals> { json, body } = serde_json::from_value(sent.clone()).unwrap();
        assert_eq!((json, body.attempted, body.succeeded), (sent, 3, None));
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
