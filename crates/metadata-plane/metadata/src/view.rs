//! The metadata cached by a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_types::{Feature, ServiceKeys};

use crate::documents::{ClusterDocument, Document, Nodes, PartitionRules, PartitionTable, Versioned, keys};

/// A consistent snapshot of all documents. It may be outdated, but its version never decreases.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// All changes up to this version are included. 0 if nothing was received yet.
    pub version: u64,
    /// The settings of the cluster, if it is provisioned.
    pub cluster: Option<Arc<ClusterDocument>>,
    /// The nodes.
    pub nodes: Arc<Nodes>,
    /// The partition table.
    pub partition_table: Arc<PartitionTable>,
    /// Rules of operators for partitions.
    pub partition_rules: Arc<PartitionRules>,
    raw: Arc<Raw>,
}

impl View {
    /// The active version of the state machine, or the floor while the cluster is unknown.
    pub fn state_machine_in_force(&self) -> u32 {
        self.cluster.as_ref().map_or(Feature::FLOOR, |cluster| cluster.state_machine_in_force())
    }

    /// Whether all nodes are known to support a feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.has(feature))
    }

    /// Returns the set of partition keys that plain services use. The set never changes once the cluster is known.
    pub fn service_keys(&self) -> ServiceKeys {
        self.raw(keys::MANY_SERVICE_KEYS).map_or(ServiceKeys::Few, |_| ServiceKeys::Many)
    }

    /// Whether the cluster was restored with `--paused` and has not been resumed yet. While it is paused, no background
    /// job may change the data of users.
    pub fn is_paused(&self) -> bool {
        self.raw(keys::PAUSED).is_some()
    }

    /// The value of `key`.
    pub fn raw(&self, key: &str) -> Option<&Versioned> {
        self.raw.get(key)
    }

    /// All keys, sorted.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.raw.keys().map(String::as_str)
    }

    /// Replaces the value of `key` in this view, for tests without a metadata server.
    pub fn set_raw(&mut self, key: &str, stored: Versioned) {
        Arc::make_mut(&mut self.raw).insert(key.to_owned(), stored);
    }

    /// Removes `key` from this view, for tests without a metadata server.
    pub fn remove_raw(&mut self, key: &str) {
        Arc::make_mut(&mut self.raw).remove(key);
    }

    /// Applies changes. If a document cannot be parsed, the previous version stays in use, so that
    /// an older node keeps working during a rolling upgrade.
    pub(crate) fn with(&self, change: &Change) -> Self {
        let mut next = self.clone();
        next.version = change.version;
        let raw = Arc::make_mut(&mut next.raw);
        if change.full {
            raw.clear();
        }
        for key in &change.deleted {
            raw.remove(key);
        }
        for (key, stored) in &change.documents {
            raw.insert(key.clone(), stored.clone());
        }
        let before = &self.raw;
        let after = Arc::clone(&next.raw);
        if let Some(cluster) = parsed::<ClusterDocument>(before, &after) {
            next.cluster = (cluster.version > 0).then(|| Arc::new(cluster));
        }
        if let Some(nodes) = parsed(before, &after) {
            next.nodes = Arc::new(nodes);
        }
        if let Some(table) = parsed(before, &after) {
            next.partition_table = Arc::new(table);
        }
        if let Some(rules) = parsed(before, &after) {
            next.partition_rules = Arc::new(rules);
        }
        next
    }
}

type Raw = BTreeMap<String, Versioned>;

/// Parses the document `D` if its version differs between `before` and `after`. A missing document has its default
/// value and version 0. Returns `None` if the document is unchanged or invalid.
fn parsed<D: Document>(before: &Raw, after: &Raw) -> Option<D> {
    let version = |raw: &Raw| raw.get(D::KEY).map(|stored| stored.version);
    if version(before) == version(after) {
        return None;
    }
    let Some(stored) = after.get(D::KEY) else {
        return Some(D::default());
    };
    D::from_versioned(stored)
        .inspect_err(|error| {
            tracing::error!(
                key = error.key,
                version = error.version,
                error = %error.source,
                "cannot parse a metadata document; keeping the previous version"
            );
        })
        .ok()
}

/// The combined changes between two versions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Change {
    /// The version that includes these changes.
    pub(crate) version: u64,
    /// Whether `documents` is the complete state, so that all other keys must be dropped.
    pub(crate) full: bool,
    pub(crate) documents: Vec<(String, Versioned)>,
    pub(crate) deleted: Vec<String>,
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn put(key: &str, version: u64, value: &str) -> (String, Versioned) {
        let value = Bytes::copy_from_slice(value.as_bytes());
        (key.into(), Versioned { version, value })
    }

    fn change(version: u64, documents: Vec<(String, Versioned)>) -> Change {
        Change { version, documents, ..Change::default() }
    }

    #[test]
    fn typed_documents_are_parsed_once_and_carry_their_version() {
        let first = View::default().with(&change(3, vec![put("nodes", 3, r#"{"next_id":4,"nodes":{}}"#)]));
        assert_eq!((first.nodes.next_id, first.nodes.version), (4, 3));
        let second = first.with(&change(4, vec![put("schema", 4, "{}")]));
        assert!(Arc::ptr_eq(&first.nodes, &second.nodes));
        assert_eq!(second.raw("schema").unwrap().version, 4);
        assert_eq!(second.keys().collect::<Vec<_>>(), ["nodes", "schema"]);
    }

    #[test]
    fn an_invalid_document_does_not_replace_the_previous_one() {
        let first = View::default().with(&change(3, vec![put("nodes", 3, r#"{"next_id":4,"nodes":{}}"#)]));
        let second = first.with(&change(5, vec![put("nodes", 5, "not json")]));
        assert_eq!(second.nodes.version, 3);
        assert_eq!(second.raw("nodes").unwrap().version, 5);
    }

    #[test]
    fn a_complete_state_removes_missing_documents() {
        let first =
            View::default().with(&change(3, vec![put("nodes", 3, r#"{"next_id":4,"nodes":{}}"#), put("a", 2, "1")]));
        let second = first.with(&Change { version: 9, full: true, documents: vec![put("b", 8, "2")], deleted: vec![] });
        assert_eq!(second.keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(second.nodes.version, 0);
    }
}
