//! Reads the evident meaning of keys and values that are written in another way.

use std::path::{Path, PathBuf};

use abide_input::names::respell;
use abide_input::number::{self, has_point_of_thousands};
use abide_input::shape::{self, ITEM, Shape};
use abide_input::text::{excerpt, unquoted};
use abide_input::{address, duration};
use toml::{Table, Value};

use crate::root::Config;
use crate::text::ByteCount;

/// A smaller size without a unit is probably meant in another one.
const BARE_SIZE_MIN: ByteCount = ByteCount::mib(1);

/// A key with its sections, and a sentence about its value.
pub(crate) type Remark = (String, String);

/// Corrects the spelling of keys, choices and numbers, such as `bind_port`, `Required` and `1,200`, and splits a text
/// where a list is expected. Adds invalid numbers to `errors`.
pub(crate) fn correct(config: &mut Table, errors: &mut Vec<Remark>) {
    correct_table(config, &[], errors);
}

fn correct_table(table: &mut Table, path: &[&str], errors: &mut Vec<Remark>) {
    let Shape::Fields(known) = shape::at::<Config>(path) else {
        return;
    };
    for written in table.keys().cloned().collect::<Vec<_>>() {
        // With both spellings, the second one is reported as unknown.
        let key = respell(&written, known).filter(|key| **key == written || !table.contains_key(*key));
        if let Some(key) = key
            && let Some(mut value) = table.remove(&written)
        {
            correct_value(&mut value, &[path, &[key]].concat(), errors);
            table.insert(key.to_owned(), value);
        }
    }
}

fn correct_value(value: &mut Value, path: &[&str], errors: &mut Vec<Remark>) {
    match (shape::at::<Config>(path), &mut *value) {
        (_, Value::Table(table)) => correct_table(table, path, errors),
        (Shape::Choices(known), Value::String(text)) => {
            *text = respell(text, known).unwrap_or(text).to_owned();
        }
        (Shape::Whole { min, max }, _) => {
            let text = text_of(value);
            match number::within::<u64>(&text, min..=max) {
                Ok(number) => *value = number.to_string().into(),
                Err(hint) => {
                    let problem = format!("invalid number '{}': {hint}", excerpt(&text));
                    errors.push((path.join("."), problem));
                }
            }
        }
        (Shape::List, Value::String(text)) => {
            let items = text.split(',').map(unquoted);
            *value = items.filter(|item| !item.is_empty()).collect::<Vec<_>>().into();
        }
        (Shape::List, Value::Array(items)) => {
            for item in items {
                correct_value(item, &[path, &[ITEM]].concat(), errors);
            }
        }
        (_, Value::String(text)) if path == ["worker", "snapshots", "destination"] => {
            if let Ok(url) = address::store(text) {
                *text = url;
            }
        }
        _ => {}
    }
}

/// The paths, sizes and durations of `written` that probably do not mean what the configuration has `stored` for
/// them.
pub(crate) fn doubts(written: &Table, stored: &Table) -> Vec<Remark> {
    let mut found = Vec::new();
    for (key, value) in written {
        match (value, stored.get(key)) {
            (Value::Table(written), Some(Value::Table(stored))) => {
                let inner = doubts(written, stored).into_iter();
                found.extend(inner.map(|(inner, doubt)| (format!("{key}.{inner}"), doubt)));
            }
            (_, Some(Value::String(path))) if is_path(key) && path.contains('$') => {
                let doubt = format!(
                    "is the path {path}, because variables are not replaced; write the whole path, or begin it with ~/"
                );
                found.push((key.clone(), doubt));
            }
            (_, Some(Value::String(stored))) => {
                found.extend(doubt(&text_of(value), stored).map(|doubt| (key.clone(), doubt)));
            }
            _ => {}
        }
    }
    found
}

fn is_path(key: &str) -> bool {
    key.ends_with("-dir") || key.ends_with("-file")
}

fn doubt(written: &str, stored: &str) -> Option<String> {
    // Other texts are stored as they are written.
    if written == stored {
        return None;
    }
    let is_size = stored.ends_with('B') && stored.parse::<ByteCount>().is_ok();
    let is_small = written.trim().parse().is_ok_and(|bytes| (1..BARE_SIZE_MIN.0).contains(&bytes));
    if is_size && is_small {
        Some(format!("is {stored}, because a number without a unit counts bytes; add a unit, such as {written}MiB"))
    } else if has_point_of_thousands(written) && (is_size || duration::parse(stored).is_ok()) {
        Some(format!("is {stored}, because a point starts a fraction; write thousands without it"))
    } else {
        None
    }
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl Config {
    /// Replaces `~` at the start of paths by `home`. A path that exists stays, because the data of a node can be in a
    /// folder with the name `~`.
    pub fn expand_home(&mut self, home: &Path) {
        let paths: [Option<&mut PathBuf>; 7] = [
            Some(&mut self.base_dir),
            self.tls.certificate_file.as_mut(),
            self.tls.key_file.as_mut(),
            self.tls.authority_file.as_mut(),
            self.worker.snapshots.backup_key_file.as_mut(),
            self.admin.query_engine.tmp_dir.as_mut(),
            self.worker.invoker.request_identity_private_key_pem_file.as_mut(),
        ];
        for path in paths.into_iter().flatten() {
            if let Ok(rest) = path.strip_prefix("~")
                && !path.exists()
            {
                *path = home.join(rest);
            }
        }
    }
}
