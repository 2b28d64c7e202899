//! Keys of earlier versions, so that old configuration files keep working.

use toml::{Table, Value};

/// A key of an earlier version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ObsoleteKey {
    pub(crate) key: &'static str,
    /// The current name, in the same section. Absent if the option was removed.
    pub(crate) replacement: Option<&'static str>,
}

pub(crate) const OBSOLETE_KEYS: [ObsoleteKey; 8] = [
    renamed("log-server.free-space-min", "log-server.min-free-space"),
    renamed("metadata-server.election-timeout-max", "metadata-server.max-election-timeout"),
    renamed("metadata-server.election-timeout-min", "metadata-server.min-election-timeout"),
    renamed("metadata-server.voters-max", "metadata-server.max-voters"),
    renamed("networking.reconnect-interval-max", "networking.max-reconnect-interval"),
    renamed("worker.trim-num-records-min", "worker.min-trim-records"),
    removed("worker.max-command-batch-bytes"),
    removed("worker.max-command-batch-size"),
];

const fn renamed(key: &'static str, replacement: &'static str) -> ObsoleteKey {
    ObsoleteKey { key, replacement: Some(replacement) }
}

const fn removed(key: &'static str) -> ObsoleteKey {
    ObsoleteKey { key, replacement: None }
}

/// Renames and removes the obsolete keys of a configuration, and returns them. If it contains both
/// names of an option, the current one wins.
pub(crate) fn upgrade(config: &mut Table) -> Vec<ObsoleteKey> {
    let is_obsolete = |obsolete: &ObsoleteKey| {
        let Some((section, name)) = obsolete.key.rsplit_once('.') else {
            return false;
        };
        let Some(table) = config.get_mut(section).and_then(Value::as_table_mut) else {
            return false;
        };
        let Some(value) = table.remove(name) else {
            return false;
        };
        if let Some((_, name)) = obsolete.replacement.and_then(|key| key.rsplit_once('.')) {
            table.entry(name).or_insert(value);
        }
        true
    };
    OBSOLETE_KEYS.into_iter().filter(is_obsolete).collect()
}
