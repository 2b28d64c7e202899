//! Lists config keys, metrics and Helm values from the files of a checkout.
//!
//! Other tests keep the two reference pages equal to the types of the configuration and to the catalogue of metrics.
//! Helm rejects values that the schema of the chart lacks.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::list::{List, read};
use super::openapi::schema_entries;
use crate::release::Programs;

pub(super) fn list(checkout: &Path) -> List {
    let mut list = List::default();
    // Up to 0.4.0, the manual had no folder for the reference.
    let pages = match checkout.join("docs/reference") {
        folder if folder.exists() => ["configuration.md", "metrics.md"].map(|name| folder.join(name)),
        _ => ["configuration.md", "observability.md"].map(|name| checkout.join("docs").join(name)),
    };
    config_keys(&mut list, &read(&pages[0]));
    metrics(&mut list, &read(&pages[1]));
    let schema = read(&checkout.join("helm/abide/values.schema.json"));
    let schema: Value = serde_json::from_str(&schema).expect("the schema is JSON");
    for entry in schema_entries(&schema, &schema) {
        list.add("helm values", entry);
    }
    list
}

/// Adds the released keys and variables that the server accepts although the reference no longer lists them.
pub(super) fn add_former_keys(current: &mut List, released: &List, programs: &Programs) {
    assert!(!knows_key(programs, "", "made-up") && !knows_key(programs, "", "ABIDE_WORKER__MADE_UP"));
    for (section, entries) in released.sections() {
        let Some(table) = section.strip_prefix("config") else {
            continue;
        };
        for name in entries.iter().filter(|entry| !entry.contains('=')) {
            if !current.contains(section, name) && knows_key(programs, table, name) {
                current.add(section, name);
            }
        }
    }
}

/// Whether the server knows a key of a table, or an environment variable. It may reject the value.
fn knows_key(programs: &Programs, table: &str, name: &str) -> bool {
    let file = tempfile::Builder::new().suffix(".toml").tempfile().expect("a temporary file");
    let mut server = Command::new(programs.path("abide-server"));
    if name.starts_with("ABIDE_") {
        server.env(name, "1");
    } else {
        fs::write(&file, format!("{table}\n{name} = 1\n")).expect("write the configuration");
    }
    let output = server.arg("--config-file").arg(file.path()).arg("--dump-config").output();
    !String::from_utf8_lossy(&output.expect("run the server").stderr).contains("unknown field")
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
