//! Reads the evident meaning of keys and values that are written in another way.

use std::path::{Path, PathBuf};

use abide_input::names::respell;
use abide_input::shape::{self, ITEM, Shape};
use abide_input::text::unquoted;
use toml::{Table, Value};

use crate::root::Config;

/// Corrects the spelling of keys and choices, such as `bind_port` and `Required`, and splits a text where a list is expected.
pub(crate) fn correct(config: &mut Table) {
    correct_table(config, &[]);
}

fn correct_table(table: &mut Table, path: &[&str]) {
    let Shape::Fields(known) = shape::at::<Config>(path) else {
        return;
    };
    for written in table.keys().cloned().collect::<Vec<_>>() {
        // With both spellings, the second one is reported as unknown.
        let key =
            respell(&written, known).filter(|key| **key == written || !table.contains_key(*key));
        if let Some(key) = key
            && let Some(mut value) = table.remove(&written)
        {
            correct_value(&mut value, &[path, &[key]].concat());
            table.insert(key.to_owned(), value);
        }
    }
}

fn correct_value(value: &mut Value, path: &[&str]) {
    match (shape::at::<Config>(path), &mut *value) {
        (_, Value::Table(table)) => correct_table(table, path),
        (Shape::Choices(known), Value::String(text)) => {
            *text = respell(text, known).unwrap_or(text).to_owned();
        }
        (Shape::List, Value::String(text)) => {
            let items = text.split(',').map(unquoted);
            *value = items
                .filter(|item| !item.is_empty())
                .collect::<Vec<_>>()
                .into();
        }
        (Shape::List, Value::Array(items)) => {
            for item in items {
                correct_value(item, &[path, &[ITEM]].concat());
            }
        }
        _ => {}
    }
}

impl Config {
    /// Replaces `~` at the start of paths by `home`. Earlier versions took it for the name of a folder, so a path that exists
    /// stays.
    pub fn expand_home(&mut self, home: &Path) {
        let paths: [Option<&mut PathBuf>; 7] = [
            Some(&mut self.base_dir),
            self.tls.certificate_file.as_mut(),
            self.tls.key_file.as_mut(),
            self.tls.authority_file.as_mut(),
            self.worker.snapshots.backup_key_file.as_mut(),
            self.admin.query_engine.tmp_dir.as_mut(),
            self.worker
                .invoker
                .request_identity_private_key_pem_file
                .as_mut(),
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
