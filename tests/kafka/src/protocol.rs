//! The protocol of the consumer groups. `scripts/test kafka` runs all tests with each.

use serde_json::Value;

/// `classic`, or `consumer` for the protocol of Kafka 4.
pub fn group_protocol() -> String {
    std::env::var("ABIDE_TEST_GROUP_PROTOCOL").unwrap_or_else(|_| "classic".to_owned())
}

/// Adds to the options of a subscription that a dead member is replaced soon. In the protocol `consumer`, the broker
/// has that setting.
pub fn with_short_sessions(mut options: Value) -> Value {
    if group_protocol() == "classic" {
        options["session.timeout.ms"] = "6000".into();
    }
    options
}
