//! Lists config keys, metrics and Helm values from the files of a checkout.
//!
//! Other tests keep the two reference pages equal to the types of the configuration and to the catalogue of metrics.
//! Helm rejects values that the schema of the chart lacks.

use std::path::Path;

use serde_json::Value;

use super::list::{List, read};
use super::openapi::schema_entries;

pub(super) fn list(checkout: &Path) -> List {
    let mut list = List::default();
    config_keys(&mut list, &read(&checkout.join("docs/reference/configuration.md")));
    metrics(&mut list, &read(&checkout.join("docs/reference/metrics.md")));
    let schema = read(&checkout.join("helm/abide/values.schema.json"));
    let schema: Value = serde_json::from_str(&schema).expect("the schema is JSON");
    for entry in schema_entries(&schema, &schema) {
        list.add("helm values", entry);
    }
    list
}

/// Each key with its environment variable and its possible values.
fn config_keys(list: &mut List, page: &str) {
    let mut section = "config".to_owned();
    for line in page.lines() {
        if let Some(table) = line.strip_prefix("## ").and_then(|heading| code(heading).next()) {
            section = format!("config {table}");
        }
        let [names, values, ..] = cells(line)[..] else {
            continue;
        };
        let Some(key) = code(names).next() else {
            continue;
        };
        for name in code(names) {
            list.add(&section, name);
        }
        for value in code(values).filter(|value| value.starts_with('"')) {
            list.add(&section, format!("{key} = {value}"));
        }
    }
}

/// Each metric with its type and its labels.
fn metrics(list: &mut List, page: &str) {
    for line in page.lines() {
        if let [name, kind @ ("counter" | "gauge" | "summary" | "histogram"), labels, ..] = cells(line)[..] {
            let name = name.trim_matches('`');
            list.add("metrics", format!("{name} {kind}"));
            for label in code(labels) {
                list.add("metrics", format!("{name}{{{label}}}"));
            }
        }
    }
}

/// The cells of a row of a table.
fn cells(line: &str) -> Vec<&str> {
    let row = line.strip_prefix('|').unwrap_or_default();
    row.split('|').map(str::trim).collect()
}

/// The parts in backticks.
fn code(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}
