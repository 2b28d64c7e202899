//! A list of entries in sections, and its file. Each entry is an indented line below its section.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// Entries by section.
#[derive(Debug, Default)]
pub(super) struct List(BTreeMap<String, BTreeSet<String>>);

impl List {
    pub(super) fn add(&mut self, section: &str, entry: impl Into<String>) {
        self.0.entry(section.to_owned()).or_default().insert(entry.into());
    }

    pub(super) fn sections(&self) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
        self.0.iter()
    }

    pub(super) fn contains(&self, section: &str, entry: &str) -> bool {
        self.0.get(section).is_some_and(|entries| entries.contains(entry))
    }

    /// Whether this list has all entries that `other` has in a section.
    pub(super) fn has_section_of(&self, other: &List, section: &str) -> bool {
        let mut entries = other.0.get(section).into_iter().flatten();
        entries.all(|entry| self.contains(section, entry))
    }

    /// Removes the entries for which `is_exempt` returns true, given their section.
    pub(super) fn remove(&mut self, is_exempt: impl Fn(&str, &str) -> bool) {
        for (section, entries) in &mut self.0 {
            entries.retain(|entry| !is_exempt(section, entry));
        }
    }

    /// The entries that `other` lacks, as `section: entry`.
    pub(super) fn missing_in(&self, other: &List) -> Vec<String> {
        let mut missing = Vec::new();
        for (section, entries) in &self.0 {
            let absent = entries.iter().filter(|entry| !other.contains(section, entry));
            missing.extend(absent.map(|entry| format!("{section}: {entry}")));
        }
        missing
    }

    /// Adds the entries of a file.
    pub(super) fn read(&mut self, file: &Path) {
        let text = read(file);
        assert!(!text.is_empty(), "{} is empty", file.display());
        let mut section = "";
        for line in text.lines() {
            match line.strip_prefix("  ") {
                Some(entry) => self.add(section, entry),
                None => section = line,
            }
        }
    }

    pub(super) fn write(&self, file: &Path) {
        let mut text = String::new();
        for (section, entries) in &self.0 {
            text += &format!("{section}\n");
            text.extend(entries.iter().map(|entry| format!("  {entry}\n")));
        }
        fs::write(file, text).expect("write a list");
    }
}

/// The content of a file.
pub(super) fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("cannot read {}: {error}", file.display()))
}
