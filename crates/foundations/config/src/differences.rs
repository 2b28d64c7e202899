//! Compares two configurations, for a reload. Start at [`Config::differences`].

use std::collections::BTreeSet;

use toml::{Table, Value};

use crate::root::Config;

impl Config {
    /// The keys of the options that have another value in `other`, such as `ingress.bind-port`.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let [one, another] = [self, other].map(|config| Table::try_from(config).unwrap_or_default());
        let mut keys = differences("", &one, &another);
        // Secrets are never serialized.
        let [one, another] = [self, other].map(|config| &config.worker.snapshots);
        if one.aws_secret_access_key != another.aws_secret_access_key {
            keys.push("worker.snapshots.aws-secret-access-key".to_owned());
        }
        if one.aws_session_token != another.aws_session_token {
            keys.push("worker.snapshots.aws-session-token".to_owned());
        }
        keys
    }
}

fn differences(prefix: &str, one: &Table, other: &Table) -> Vec<String> {
    let keys: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    let of_key = |key: &String| match (one.get(key), other.get(key)) {
        (Some(Value::Table(one)), Some(Value::Table(other))) => differences(&format!("{prefix}{key}."), one, other),
        (one, other) if one == other => Vec::new(),
        _ => vec![format!("{prefix}{key}")],
    };
    keys.into_iter().flat_map(of_key).collect()
}
