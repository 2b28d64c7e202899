//! The TOML files of `abide schedules apply`. Start at [`declared`].

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use abide_input::text::{decode, line_of, parse_toml};
use abide_terminal::note;
use serde_json::Value;

use crate::arguments::text_or_stdin;
use crate::failure::Failure;
use crate::legacy;

/// The fields that a file can set.
pub(super) const FIELDS: [&str; 15] = [
    "service",
    "handler",
    "key",
    "payload",
    "headers",
    "cron",
    "time_zone",
    "interval",
    "offset",
    "start",
    "end",
    "max_runs",
    "jitter",
    "overlap",
    "catch_up_window",
];

/// A schedule in a file.
#[derive(Debug)]
pub(super) struct Declared {
    /// The request that creates it.
    pub(super) definition: Value,
    file: String,
    /// The content of the file.
    text: Arc<str>,
}

/// The schedules in the files, by name.
pub(super) fn declared(files: &[String]) -> Result<BTreeMap<String, Declared>, Failure> {
    let mut declared = BTreeMap::new();
    for file in files {
        let text: Arc<str> = Arc::from(match file.as_str() {
            "-" => text_or_stdin("-")?,
            path => {
                fs::read(path).and_then(|bytes| decode(&bytes)).map_err(Failure::cannot(&format!("read {path}")))?
            }
        });
        let invalid = |detail: String| Failure::Usage {
            message: format!("invalid file '{file}': {detail}"),
            hint: "write one table for each schedule, such as [report]".to_owned(),
        };
        let parsed: toml::Table = parse_toml(&text).map_err(invalid)?;
        if parsed.is_empty() {
            note!("warning: '{file}' contains no schedules");
        }
        for (name, definition) in parsed {
            let line = line_of(&text, [&*name]).unwrap_or(1);
            if !definition.is_table() {
                return Err(invalid(format!("'{name}' in line {line} is outside of a table")));
            }
            let schedule = Declared { definition: json_of(definition), file: file.clone(), text: text.clone() };
            if declared.insert(name.clone(), schedule).is_some() {
                return Err(invalid(format!("another file contains '{name}' too")));
            }
        }
    }
    Ok(declared)
}

impl Declared {
    /// Lets the server's rejection of the schedule `name` refer to its file instead of the request.
    pub(super) fn locate(&self, name: &str, mut failure: Failure) -> Failure {
        if let Failure::Rejected(rejection) = &mut failure
            && [400, 422].contains(&rejection.status)
        {
            let message = &*rejection.message;
            let field = legacy::field_in(message, &FIELDS);
            let line = line_of(&self.text, [name].into_iter().chain(field)).unwrap_or(1);
            rejection.message = format!("{}:{line}: {message}", self.file);
        }
        failure
    }
}

fn json_of(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) => number.into(),
        toml::Value::Boolean(flag) => flag.into(),
        toml::Value::Datetime(at) => at.to_string().into(),
        toml::Value::Array(values) => values.into_iter().map(json_of).collect(),
        toml::Value::Table(fields) => {
            let fields = fields.into_iter();
            fields.map(|(name, value)| (name, json_of(value))).collect()
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn times_in_files_become_texts() {
        let file = "[a]\nstart = 2027-01-31T09:00:00Z\nheaders = { x = 'y' }\ncron = ['@daily']";
        let parsed: toml::Table = toml::from_str(file).unwrap();
        assert_eq!(
            json_of(parsed["a"].clone()),
            json!({"start": "2027-01-31T09:00:00Z", "headers": {"x": "y"}, "cron": ["@daily"]})
        );
    }

    #[test]
    fn a_field_outside_of_a_schedule_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("schedules.toml");
        fs::write(&file, "service = 'Greeter'").unwrap();
        let failure = declared(&[file.display().to_string()]).unwrap_err();
        assert_eq!(failure.exit_code(), 2);
        assert!(failure.to_string().contains("outside of a table"));
    }
}
