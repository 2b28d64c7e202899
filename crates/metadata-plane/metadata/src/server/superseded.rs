//! Makes a server rejoin after its cluster was recovered without it.
//!
//! Each server of the recovered cluster knows the former fingerprints, and names them in its replies and in its calls
//! to servers that reject its own fingerprint. A server that finds its fingerprint among them is *superseded*. It stores
//! that fact and fails ([`Core::stop_if_superseded`]). Its next start renames the directory, and joins the recovered
//! cluster as a new server ([`rename_if_superseded`]).
//!
//! A lost server can return long after its node was removed, or after another machine has taken its name. The recovered
//! servers therefore keep calling the former addresses ([`call_former_addresses`]).
//!
//! The server keeps its node ID, which raft normally forbids. This is safe, because votes and entries from before the
//! recovery no longer count.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::proto::metadata as pb;

use super::addresses::AddressBook;
use super::core::Core;
use super::marks::MARK_INTERVAL;
use super::storage::Database;
use crate::disk::Disk;
use crate::documents::ClusterDocument;
use crate::errors::{ServerFailure, StartError};
use crate::identify::{identify_at, recovered_cluster, superseded_by, supersedes};
use crate::options::{MetadataOptions, NodeDescription};
use crate::transport::{Channels, host_and_port};

/// How long a starting server waits for other servers to report that the cluster was recovered without it. A stopped
/// server refuses the connection at once, so only slow or starting servers cause this wait. [`super::announce`] handles
/// reports that arrive later.
const SUPERSEDED_CHECK_TIMEOUT: Duration = Duration::from_millis(150);

impl Core {
    /// The fingerprints that this cluster had before its recoveries. The identity has only those that this server has
    /// replaced itself, and the cluster's document has all of them.
    pub(crate) fn former_fingerprints(&self) -> Vec<u64> {
        let recorded = self.document::<ClusterDocument>().map(|cluster| cluster.former_fingerprints);
        let recorded = recorded.iter().flatten().filter_map(|hex| u64::from_str_radix(hex, 16).ok());
        let all: BTreeSet<u64> = recorded.chain(self.identity().former).collect();
        all.into_iter().collect()
    }

    /// Describes this cluster to servers that a recovery may have replaced. `None` if it was never recovered.
    pub(super) fn as_recovered_cluster(&self) -> Option<pb::RecoveredCluster> {
        let former = self.former_fingerprints();
        let addresses = self.addresses.all().into_iter().map(|(_, _, address)| address).collect();
        (!former.is_empty()).then(|| pb::RecoveredCluster { fingerprint: self.fingerprint(), former, addresses })
    }

    /// Fails this server if `recovered` has replaced its cluster. Stores that first, because the next start may know no
    /// running server of the recovered cluster.
    pub(super) async fn stop_if_superseded(&self, recovered: &pb::RecoveredCluster) {
        let mut identity = self.identity();
        if !supersedes(recovered, identity.fingerprint) || self.failure().borrow().is_some() {
            return;
        }
        identity.successor = Some(recovered.clone());
        if let Err(error) = self.store_identity(identity).await {
            tracing::warn!(%error, "cannot store that the cluster was recovered without this server");
        }
        self.fail(ServerFailure::Superseded(superseded_by(recovered)));
    }
}

/// Presents the recovered cluster at the addresses of replaced servers, until this server stops. The announcements do
/// that for the addresses of members.
pub(super) async fn call_former_addresses(core: Arc<Core>) {
    loop {
        let mut former = core.document::<ClusterDocument>().map(|cluster| cluster.former_addresses).unwrap_or_default();
        if !former.is_empty() {
            let members = core.other_addresses();
            former.retain(|address| !members.contains(address));
            let message =
                pb::IdentifyRequest { recovered: core.as_recovered_cluster(), ..pb::IdentifyRequest::default() };
            let calls =
                former.iter().map(|address| identify_at(&core.channels, address, 0, message.clone(), MARK_INTERVAL));
            // Most of them fail, because the lost machines are gone.
            futures::future::join_all(calls).await;
        }
        abide_clock::sleep(MARK_INTERVAL).await;
    }
}

/// Closes and renames the directory if its cluster was recovered without it. Returns the recovered cluster in that case,
/// and the caller must open a new, empty directory.
///
/// The check precedes the start of Raft, because two replaced servers that return together could elect a leader of
/// their own.
pub(super) async fn rename_if_superseded(
    database: &Database,
    identity: &pb::IdentityRecord,
    addresses: &AddressBook,
    node: &NodeDescription,
    options: &MetadataOptions,
) -> Result<Option<pb::RecoveredCluster>, StartError> {
    let fingerprint = identity.fingerprint;
    if fingerprint == 0 {
        return Ok(None);
    }
    let successor = match identity.successor.clone().filter(|stored| supersedes(stored, fingerprint)) {
        Some(stored) => Some(stored),
        None => ask_for_successor(fingerprint, addresses, node, options).await,
    };
    let Some(successor) = successor else {
        return Ok(None);
    };
    let directory = database.directory();
    let aside = backup_directory(&*options.disk, directory, fingerprint);
    database.close();
    options.disk.rename(directory, &aside).map_err(|error| StartError::Corrupt {
        directory: directory.to_owned(),
        detail: format!(
            "the cluster was recovered without this store, which cannot be moved to {}: {error}",
            aside.display()
        ),
    })?;
    tracing::warn!(
        cluster = format!("{:016x}", successor.fingerprint),
        aside = %aside.display(),
        "the cluster was recovered without this server's metadata; renamed its directory"
    );
    Ok(Some(successor))
}

/// Asks all configured and known servers whether their cluster has replaced the one with `fingerprint`.
async fn ask_for_successor(
    fingerprint: u64,
    addresses: &AddressBook,
    node: &NodeDescription,
    options: &MetadataOptions,
) -> Option<pb::RecoveredCluster> {
    let channels = Channels::new(options);
    let own = host_and_port(&node.address);
    let known = addresses.all();
    let known = known.iter().map(|(_, _, address)| address.as_str());
    let configured = options.addresses.iter().map(|address| host_and_port(address));
    let asked: BTreeSet<&str> = configured.chain(known).filter(|address| *address != own).collect();
    let asked = asked
        .into_iter()
        .map(|address| identify_at(&channels, address, 0, pb::IdentifyRequest::default(), SUPERSEDED_CHECK_TIMEOUT));
    let replies = futures::future::join_all(asked).await;
    replies.iter().flatten().map(recovered_cluster).find(|recovered| supersedes(recovered, fingerprint))
}

fn backup_directory(disk: &dyn Disk, directory: &Path, fingerprint: u64) -> PathBuf {
    let mut name = directory.file_name().unwrap_or_default().to_owned();
    name.push(format!(".superseded-{fingerprint:016x}"));
    let mut aside = directory.with_file_name(&name);
    let mut count = 1;
    while disk.exists(&aside) {
        count += 1;
        let mut other = name.clone();
        other.push(format!("-{count}"));
        aside = directory.with_file_name(other);
    }
    aside
}
