//! Remembers the *foreign* servers: those of another cluster that are mixed up with this one. Start at
//! [`ForeignServers`].
//!
//! A server of another cluster is recorded in three cases. It answers at a configured address; or it calls this server and
//! expects a member of its own cluster with the same name; or one of the two clusters was recovered from the other,
//! which has kept its data. The second case detects that this node has lost its disk and has created a new cluster. It
//! works even if this node's configuration lists no other address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::Instant;
use abide_types::Relation;

/// How long a foreign server is remembered. Servers contact each other once a second, so a server that is silent for
/// this long has stopped.
const FORGET_AFTER: Duration = Duration::from_secs(10);
/// The maximum number of foreign addresses that are remembered. Further ones are ignored.
pub(super) const ADDRESSES_MAX: usize = 64;

/// A server of another cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ForeignServer {
    pub(super) fingerprint: u64,
    pub(super) node: u32,
    pub(super) relation: Relation,
}

/// The foreign servers by their address, each with the time of its last message.
#[derive(Debug, Default)]
pub(super) struct ForeignServers(BTreeMap<String, (ForeignServer, Instant)>);

impl ForeignServers {
    pub(super) fn insert(&mut self, address: &str, server: ForeignServer, now: Instant) {
        self.0.retain(|_, (_, seen)| now < *seen + FORGET_AFTER);
        if self.0.len() < ADDRESSES_MAX || self.0.contains_key(address) {
            self.0.insert(address.to_owned(), (server, now));
        }
    }

    pub(super) fn remove(&mut self, address: &str) {
        self.0.remove(address);
    }

    pub(super) fn relations(&self, now: Instant) -> BTreeMap<String, Relation> {
        let current = self.current(now);
        current.map(|(address, server)| (address.clone(), server.relation)).collect()
    }

    /// The servers with this relation. A server with several addresses appears once.
    pub(super) fn with(&self, relation: Relation, now: Instant) -> BTreeSet<ForeignServer> {
        let servers = self.current(now).map(|(_, server)| server);
        servers.filter(|server| server.relation == relation).collect()
    }

    fn current(&self, now: Instant) -> impl Iterator<Item = (&String, ForeignServer)> {
        let current = self.0.iter().filter(move |(_, (_, seen))| now < *seen + FORGET_AFTER);
        current.map(|(address, (server, _))| (address, *server))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_counts_once_and_only_while_it_sends_messages() {
        let mut foreign = ForeignServers::default();
        let start = abide_clock::now();
        let server = |node| ForeignServer { fingerprint: 7, node, relation: Relation::Unrelated };
        foreign.insert("n2:5122", server(2), start);
        foreign.insert("n2.example:5122", server(2), start);
        foreign.insert("n3:5122", server(3), start + FORGET_AFTER / 2);
        assert_eq!(foreign.with(Relation::Unrelated, start + FORGET_AFTER / 2).len(), 2);
        assert_eq!(Vec::from_iter(foreign.relations(start + FORGET_AFTER).into_keys()), ["n3:5122"]);
        assert_eq!(foreign.with(Relation::Unrelated, start + FORGET_AFTER).len(), 1);
    }
}
