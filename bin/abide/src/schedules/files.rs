//! The TOML files of `abide schedules apply`. Start at [`declared`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_input::text::{line_of, parse_toml, read};
use abide_terminal::note;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use toml::de::{DeTable, DeValue};

use crate::arguments::text_or_stdin;
use crate::failure::Failure;
use crate::messages;

/// The fields that a file can set.
pub(super) const FIELDS: [&str; 16] = [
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
    "catch_up_latest",
];

/// A schedule in a file.
#[derive(Debug)]
pub(super) struct Declared {
    /// The request that creates it.
    pub(super) definition: Value,
    /// The payload of the definition, with each digit that the file has.
    pub(super) payload: Option<Box<RawValue>>,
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
            path => read(path).map_err(Failure::cannot(&format!("read {path}")))?,
        });
        let invalid = |detail: String| Failure::Usage {
            message: format!("invalid file '{file}': {detail}"),
            hint: "write one table for each schedule, such as [report]".to_owned(),
        };
        let parsed: toml::Table = parse_toml(&text).map_err(invalid)?;
        if parsed.is_empty() {
            note!("warning: '{file}' contains no schedules");
        }
        let written = DeTable::parse(&text).map_err(|error| invalid(error.to_string()))?.into_inner();
        for (name, definition) in parsed {
            let line = line_of(&text, [&*name]).unwrap_or(1);
            if !definition.is_table() {
                return Err(invalid(format!("'{name}' in line {line} is outside of a table")));
            }
            let payload = written.get(&*name).and_then(|table| table.get_ref().get("payload"));
            let payload = payload.map(|payload| exact_json_of(payload.get_ref())).transpose();
            let payload =
                payload.map_err(|_| invalid(format!("the payload of '{name}' has a number that JSON lacks")))?;
            let schedule =
                Declared { definition: json_of(definition), payload, file: file.clone(), text: text.clone() };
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
            let field = messages::field_in(message, &FIELDS);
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

/// Like [`json_of`], without rounding numbers. Fails for `inf` and `nan`.
fn exact_json_of(value: &DeValue<'_>) -> serde_json::Result<Box<RawValue>> {
    match value {
        DeValue::String(text) => to_raw_value(text),
        DeValue::Integer(number) => to_raw_value(&i128::from_str_radix(number.as_str(), number.radix()).ok()),
        DeValue::Float(number) => RawValue::from_string(number.as_str().trim_start_matches('+').to_owned()),
        DeValue::Boolean(flag) => to_raw_value(flag),
        DeValue::Datetime(at) => to_raw_value(&at.to_string()),
        DeValue::Array(values) => {
            let values = values.iter().map(|value| exact_json_of(value.get_ref()));
            to_raw_value(&values.collect::<Result<Vec<_>, _>>()?)
        }
        DeValue::Table(fields) => {
            let fields = fields.iter().map(|(name, value)| Ok((name.get_ref(), exact_json_of(value.get_ref())?)));
            to_raw_value(&fields.collect::<serde_json::Result<BTreeMap<_, _>>>()?)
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
    fn a_payload_keeps_its_digits() {
        let payload = |text: &str| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, format!("[a]\npayload = {text}")).unwrap();
            let declared = declared(&[file.path().display().to_string()]);
            declared.map(|declared| declared["a"].payload.as_ref().unwrap().get().to_owned())
        };
        let written = "{ z = 19.90, a = [+1_000.123456789012345678901, -7, 1e-07, 'é', 0xff] }";
        assert_eq!(payload(written).unwrap(), r#"{"a":[1000.123456789012345678901,-7,1e-07,"é",255],"z":19.90}"#);
        assert!(payload("[inf]").unwrap_err().to_string().contains("JSON lacks"));
    }

    #[test]
    fn a_field_outside_of_a_schedule_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("schedules.toml");
        std::fs::write(&file, "service = 'Greeter'").unwrap();
        let failure = declared(&[file.display().to_string()]).unwrap_err();
        assert_eq!(failure.exit_code(), 2);
        assert!(failure.to_string().contains("outside of a table"));
    }
}
