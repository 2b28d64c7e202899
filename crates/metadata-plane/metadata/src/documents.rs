//! The documents whose format this crate defines. Other crates define the remaining ones (`schema`,
//! `log/<partition>`, …), which are stored as bytes.

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{Epoch, Feature, Generation, NodeId, NodeIncarnation, PartitionId, Role, partition_of};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::errors::DocumentError;
use crate::json;

/// The size up to which users can add to a document, such as the schema. A removal or a rollback may exceed it.
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// The keys of documents.
pub mod keys {
    use abide_types::PartitionId;

    /// [`ClusterDocument`](super::ClusterDocument).
    pub const CLUSTER: &str = "cluster";
    /// [`Nodes`](super::Nodes).
    pub const NODES: &str = "nodes";
    /// [`PartitionTable`](super::PartitionTable).
    pub const PARTITION_TABLE: &str = "partition-table";
    /// [`PartitionRules`](super::PartitionRules).
    pub const PARTITION_RULES: &str = "partition-rules";
    /// [`Upgrade`](crate::Upgrade).
    pub const UPGRADE: &str = "upgrade";
    /// Deployments and services.
    pub const SCHEMA: &str = "schema";
    /// Concurrency limits of scopes.
    pub const LIMITS: &str = "limits";
    /// [`IncidentHandler`](crate::IncidentHandler).
    pub const INCIDENT_HANDLER: &str = "incident-handler";
    /// The tokens of clients and operators.
    pub const ACCESS: &str = "access";
    /// The key that encrypts secret headers in journals, and from which the signing key for runners is derived. It is
    /// never shown, and backups contain it only in encrypted form.
    pub const HEADER_KEY: &str = "header-key";
    /// The schedule of backups, and the result of the last backup.
    pub const BACKUPS: &str = "backups";
    /// In a backup, and in a cluster that was restored from it: [`BACKUPS`] of the original. That schedule never runs.
    pub const FORMER_BACKUPS: &str = "former-backups";
    /// Exists if the cluster was provisioned with [`ServiceKeys::Many`](abide_types::ServiceKeys::Many).
    pub const MANY_SERVICE_KEYS: &str = "many-service-keys";
    /// Exists while a restored cluster must not call services.
    pub const PAUSED: &str = "paused";
    /// The beginning of the keys of all documents that say where Kafka subscriptions are in their topics.
    pub const SUBSCRIPTION_PREFIX: &str = "subscription-";
    /// Up to where a subscription has accepted all records. Its ID and a hash of its source follow, each after a slash.
    pub const SUBSCRIPTION_CHECKPOINTS: &str = "subscription-checkpoints";

    /// The snapshot that a partition starts from in a cluster restored from a backup.
    pub fn origin(partition: PartitionId) -> String {
        format!("origin/{partition}")
    }

    /// The IDs of the snapshots of a partition that this cluster has made.
    pub fn snapshots(partition: PartitionId) -> String {
        format!("snapshots/{partition}")
    }

    /// The log chain of a partition.
    pub fn log(partition: PartitionId) -> String {
        format!("log/{partition}")
    }
}

/// A value with its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned {
    /// The index of the raft log entry that wrote the value. Never 0.
    pub version: u64,
    /// The value.
    pub value: Bytes,
}

/// A JSON document under a fixed key.
pub trait Document: Serialize + DeserializeOwned + Default {
    /// The key of the document.
    const KEY: &'static str;

    /// Returns the version that the document had when it was read, or 0 if it does not exist.
    fn version(&self) -> u64;

    /// Sets the version that was read.
    fn set_version(&mut self, version: u64);

    /// The bytes to store.
    fn to_bytes(&self) -> Bytes {
        // Serialization fails only for maps with keys that are not strings, and for failing writers.
        Bytes::from(serde_json::to_vec(self).expect("documents always serialize to JSON"))
    }

    /// Parses the stored document.
    fn from_versioned(stored: &Versioned) -> Result<Self, DocumentError> {
        let mut document: Self = serde_json::from_slice(&stored.value).map_err(|source| DocumentError {
            key: Self::KEY.to_owned(),
            version: stored.version,
            source,
        })?;
        document.set_version(stored.version);
        Ok(document)
    }
}

macro_rules! document {
    ($name:ident, $key:expr) => {
        impl Document for $name {
            const KEY: &'static str = $key;

            fn version(&self) -> u64 {
                self.version
            }

            fn set_version(&mut self, version: u64) {
                self.version = version;
            }
        }
    };
}

pub(crate) use document;

/// Settings of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterDocument {
    /// The version that was read.
    #[serde(skip)]
    pub version: u64,
    /// The name of the cluster. Cannot be changed after provisioning.
    pub name: String,
    /// A random number that identifies the cluster; never 0. Servers reject calls with another fingerprint. A recovery
    /// of the metadata replaces it.
    #[serde(with = "json::hex")]
    pub fingerprint: u64,
    /// The fingerprints before each recovery, in hexadecimal, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_fingerprints: Vec<String>,
    /// The addresses of the metadata servers that recoveries have replaced, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_addresses: Vec<String>,
    /// The server from which each recovery has continued. Recoveries by releases up to 0.7.0 are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub survivors: Vec<Survivor>,
    /// When the cluster was restored from a backup, in milliseconds since 1970. 0 if it was not, or by a version up to
    /// 0.7.0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restored_at: u64,
    /// The number of partitions. Cannot be changed after provisioning.
    pub partitions: u16,
    /// The replication of logs and partitions.
    pub replication: Replication,
    /// The active version of the state machine; 0 means 1. Never decreases, because stores contain
    /// data of that version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state_machine: u32,
    /// The names of enabled features. Features cannot be disabled.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub features: BTreeSet<String>,
    /// Fields that a later version of the program has written. They are kept when this version rewrites the document.
    #[serde(flatten)]
    pub other: BTreeMap<String, serde_json::Value>,
}
document!(ClusterDocument, keys::CLUSTER);

impl ClusterDocument {
    /// The active version of the state machine.
    pub fn state_machine_in_force(&self) -> u32 {
        self.state_machine.max(1)
    }

    /// Whether all nodes support a feature.
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.state_machine)
    }
}

/// The server from whose directory a cluster was recovered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivor {
    /// The fingerprint before that recovery.
    #[serde(with = "json::hex")]
    pub former: u64,
    /// Its node ID; 0 if that is unknown.
    pub node: u32,
    /// Its address at the recovery. Empty if the cluster was recovered again at a new address, possibly from a copy.
    pub address: String,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The replication of logs and partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Replication {
    /// Replicas per partition. With 0, the controller places three, or one on each node if there are fewer nodes.
    pub replicas: u8,
    /// Number of disks that must store a record before it is committed; 0 selects a majority.
    pub write_quorum: u8,
    /// Minimum number of zones for the replicas of a partition; 0 for no requirement.
    #[serde(default, skip_serializing_if = "is_default")]
    pub zones: u8,
    /// Minimum number of regions; 0 for no requirement.
    #[serde(default, skip_serializing_if = "is_default")]
    pub regions: u8,
}

impl Replication {
    /// The number of replicas and the write quorum in a cluster with `nodes` log servers. Without a configured number,
    /// each node gets a replica, up to three.
    pub fn effective(self, nodes: usize) -> (u8, u8) {
        let replicas = match self.replicas {
            0 => u8::try_from(nodes).unwrap_or(u8::MAX).clamp(1, 3),
            replicas => replicas,
        };
        let write_quorum = match self.write_quorum {
            0 => replicas / 2 + 1,
            quorum => quorum.min(replicas),
        };
        (replicas, write_quorum)
    }

    /// The write quorum of a segment with this number of replicas. Limited by the number of
    /// replicas.
    pub fn quorum_of(self, replicas: usize) -> usize {
        let quorum = match usize::from(self.write_quorum) {
            0 => replicas / 2 + 1,
            configured => configured.min(replicas),
        };
        quorum.max(1)
    }
}

/// All nodes, including removed ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nodes {
    /// The version that was read.
    #[serde(skip)]
    pub version: u64,
    /// The ID of the next new node. IDs are never reused.
    pub next_id: u32,
    /// The nodes. Removed ones are kept, so that their IDs are not reused.
    #[serde(with = "json::by_number")]
    pub nodes: BTreeMap<NodeId, NodeEntry>,
}
document!(Nodes, keys::NODES);

impl Default for Nodes {
    fn default() -> Self {
        Self { version: 0, next_id: 1, nodes: BTreeMap::new() }
    }
}

impl Nodes {
    /// The node, unless it does not exist or was removed.
    pub fn get(&self, node: NodeId) -> Option<&NodeEntry> {
        self.nodes.get(&node).filter(|entry| entry.state != NodeState::Removed)
    }

    /// Whether the node is marked as removed. Returns `false` for an unknown node. A node can be unknown if the
    /// metadata was recovered from a state before its first start.
    pub fn is_removed(&self, node: NodeId) -> bool {
        let entry = self.nodes.get(&node);
        entry.is_some_and(|entry| entry.state == NodeState::Removed)
    }

    /// The nodes that were not removed, ordered by ID.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &NodeEntry)> {
        self.nodes.iter().filter(|(_, entry)| entry.state != NodeState::Removed).map(|(node, entry)| (*node, entry))
    }

    /// The nodes with a role that were not removed.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = (NodeId, &NodeEntry)> {
        self.members().filter(move |(_, entry)| entry.roles.contains(&role))
    }

    /// The node with this name that was not removed.
    pub fn by_name(&self, name: &str) -> Option<(NodeId, &NodeEntry)> {
        self.members().find(|(_, entry)| entry.name == name)
    }
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// The name. Unique among the nodes that were not removed.
    pub name: String,
    /// The generation of the node's last start.
    #[serde(with = "json::number")]
    pub generation: Generation,
    /// `host:port` of the node port.
    pub address: String,
    /// The address at which clients reach the node's ingress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress_address: Option<String>,
    /// The address at which operators reach the node's admin API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<String>,
    /// The roles of the node.
    #[serde(with = "json::roles")]
    pub roles: Vec<Role>,
    /// `region` or `region.zone`; empty if unknown.
    #[serde(default)]
    pub location: String,
    /// Whether the node accepts replicas and leaders.
    #[serde(default)]
    pub state: NodeState,
    /// The random number that identifies the node's data directory; 0 if the node does not store one. A different
    /// number at a later start shows that the directory was lost.
    #[serde(with = "json::hex", default)]
    pub directory: u64,
    /// Whether an operator has excluded the node's metadata server from voting.
    #[serde(default, skip_serializing_if = "is_default")]
    pub never_votes: bool,
    /// Whether a new node with the same name is expected, as after the loss of a volume. If this node is still a member,
    /// the start of the new one removes it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_replaced: bool,
    /// The versions and features that the node's program supports. Empty from its start until it reports them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub supports: Supports,
}

/// What the program of a node supports.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Supports {
    /// The program's version.
    #[serde(default)]
    pub program: String,
    /// The highest supported version of the state machine; 0 means 1.
    #[serde(default)]
    pub state_machine: u32,
    /// The supported features.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub features: BTreeSet<String>,
}

impl NodeEntry {
    /// Returns the incarnation of the node's last start. `node` is the ID of this entry.
    pub fn incarnation(&self, node: NodeId) -> NodeIncarnation {
        NodeIncarnation { node, generation: self.generation }
    }
}

/// The administrative state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// The node has replicas and leaders.
    #[default]
    Active,
    /// The node's replicas and leaders are moving to other nodes. It also gives up its vote in the metadata plane, if
    /// there are other voters.
    Draining,
    /// The node was removed permanently.
    Removed,
}

/// The leader and the replicas of each partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionTable {
    /// The version that was read.
    #[serde(skip)]
    pub version: u64,
    /// All partitions.
    #[serde(with = "json::by_number")]
    pub partitions: BTreeMap<PartitionId, PartitionEntry>,
}
document!(PartitionTable, keys::PARTITION_TABLE);

impl PartitionTable {
    /// The partition that owns `key`, and its entry if it has been assigned.
    pub fn of_key(&self, key: abide_types::PartitionKey, count: u16) -> (PartitionId, Option<&PartitionEntry>) {
        let partition = partition_of(key, count);
        (partition, self.partitions.get(&partition))
    }
}

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionEntry {
    /// The current epoch.
    #[serde(with = "json::number")]
    pub epoch: Epoch,
    /// The leader of the epoch.
    #[serde(with = "json::incarnation", default)]
    pub leader: Option<NodeIncarnation>,
    /// The voters: the nodes that store the segment of this epoch.
    #[serde(with = "json::numbers", default)]
    pub replicas: Vec<NodeId>,
    /// The voters after the move that is in progress; empty without a move. The list can
    /// name nodes that do not vote yet, and can change within an epoch.
    #[serde(with = "json::numbers", default, skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<NodeId>,
    /// Number of disks that must store a record of this epoch; 0 selects the cluster's setting.
    #[serde(default, skip_serializing_if = "is_default")]
    pub write_quorum: u8,
}

impl PartitionEntry {
    /// The nodes that copy the partition and do not vote yet.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> {
        self.next.iter().copied().filter(|node| !self.replicas.contains(node))
    }

    /// The nodes that run a replica: the voters, then the learners.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().chain(self.learners())
    }

    /// Whether `node` is a voter or a learner.
    pub fn holds(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.next.contains(&node)
    }

    /// Begins a move to the nodes of `goal`, which are sorted and distinct. The controller finishes it.
    pub fn begin_move(&mut self, goal: &[NodeId]) {
        self.next = if self.replicas == goal { Vec::new() } else { goal.to_vec() };
    }

    /// The write quorum of the epoch's segment.
    pub fn quorum(&self, replication: Replication) -> usize {
        let replicas = self.replicas.len();
        match usize::from(self.write_quorum) {
            0 => replication.quorum_of(replicas),
            quorum => quorum.min(replicas).max(1),
        }
    }
}

/// The pins and freezes that operators have set for partitions. They are stored separately from the partition table,
/// which changes with each failure.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionRules {
    /// The version that was read.
    #[serde(skip)]
    pub version: u64,
    /// The partitions that have a rule.
    #[serde(with = "json::by_number")]
    pub partitions: BTreeMap<PartitionId, PartitionRule>,
}
document!(PartitionRules, keys::PARTITION_RULES);

/// The rule for one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionRule {
    /// The preferred leader.
    #[serde(with = "json::optional_number", default, skip_serializing_if = "Option::is_none")]
    pub pinned: Option<NodeId>,
    /// If set, the leader must not be moved while it is available. The text is the operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leadership_frozen: Option<String>,
    /// If set, the replicas must not be changed. The text is the operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement_frozen: Option<String>,
    /// Fields that a later version of the program has written. They are kept when this version rewrites the document.
    #[serde(flatten)]
    pub other: BTreeMap<String, serde_json::Value>,
}

impl PartitionRule {
    /// Whether the rule has no effect.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_json_format_of_documents_is_stable() {
        let mut nodes = Nodes::default();
        nodes.nodes.insert(
            NodeId(1),
            NodeEntry {
                name: "n1".into(),
                generation: Generation(3),
                address: "127.0.0.1:7101".into(),
                ingress_address: None,
                admin_address: Some("127.0.0.1:7103".into()),
                roles: vec![Role::MetadataServer, Role::Worker],
                location: String::new(),
                state: NodeState::Draining,
                directory: 0xabc,
                never_votes: false,
                is_replaced: false,
                supports: Supports::default(),
            },
        );
        let text = r#"{"next_id":1,"nodes":{"1":{"name":"n1","generation":3,"address":"127.0.0.1:7101","admin_address":"127.0.0.1:7103","roles":["metadata-server","worker"],"location":"","state":"draining","directory":"0000000000000abc"}}}"#;
        assert_eq!(nodes.to_bytes(), text);

        let mut table = PartitionTable::default();
        table.partitions.insert(
            PartitionId(7),
            PartitionEntry {
                epoch: Epoch(4),
                leader: Some(NodeIncarnation { node: NodeId(2), generation: Generation(1) }),
                replicas: vec![NodeId(1), NodeId(2)],
                ..PartitionEntry::default()
            },
        );
        let text = r#"{"partitions":{"7":{"epoch":4,"leader":{"node":2,"generation":1},"replicas":[1,2]}}}"#;
        assert_eq!(table.to_bytes(), text);
        let stored = Versioned { version: 9, value: table.to_bytes() };
        table.version = 9;
        assert_eq!(PartitionTable::from_versioned(&stored).unwrap(), table);
    }

    #[test]
    fn a_new_replica_begins_as_a_learner() {
        let mut entry = PartitionEntry { replicas: vec![NodeId(1)], ..PartitionEntry::default() };
        entry.begin_move(&[NodeId(2)]);
        assert_eq!(Vec::from_iter(entry.holders()), [NodeId(1), NodeId(2)]);
        assert_eq!(entry.next, [NodeId(2)]);
        assert_eq!(Vec::from_iter(entry.learners()), [NodeId(2)]);
    }

    #[test]
    fn errors_of_invalid_documents_name_the_key() {
        let stored = Versioned { version: 5, value: Bytes::from_static(b"{\"next_id\":1,\"nodes\":{\"x\":{}}}") };
        let error = Nodes::from_versioned(&stored).unwrap_err();
        assert_eq!(error.to_string(), "invalid document 'nodes' at version 5");
    }

    #[test]
    fn default_replication_depends_on_the_number_of_nodes() {
        assert_eq!(Replication::default().effective(1), (1, 1));
        assert_eq!(Replication::default().effective(2), (2, 2));
        assert_eq!(Replication::default().effective(3), (3, 2));
        let five = Replication { replicas: 5, ..Replication::default() };
        assert_eq!(five.effective(5), (5, 3));
    }

    #[test]
    fn fields_of_later_versions_are_preserved() {
        let text = r#"{"name":"a","fingerprint":"00000000000000ab","partitions":4,"replication":{"replicas":3,"write_quorum":2},"colour":"red"}"#;
        let stored = Versioned { version: 3, value: Bytes::from(text) };
        let cluster = ClusterDocument::from_versioned(&stored).unwrap();
        assert_eq!(cluster.state_machine_in_force(), 1);
        assert_eq!(cluster.to_bytes(), text);
    }

    #[test]
    fn the_json_format_of_rules_is_stable() {
        let text = r#"{"partitions":{"3":{"pinned":2,"placement_frozen":"audit","tint":1}}}"#;
        let stored = Versioned { version: 3, value: Bytes::from(text) };
        let rules = PartitionRules::from_versioned(&stored).unwrap();
        let rule = &rules.partitions[&PartitionId(3)];
        assert_eq!(rule.pinned, Some(NodeId(2)));
        assert!(!rule.is_empty());
        assert_eq!(rules.to_bytes(), text);
    }
}
