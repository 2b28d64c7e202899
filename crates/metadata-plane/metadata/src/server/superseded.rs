//! Makes a server rejoin after its cluster was recovered without it.
//!
//! Each server of the recovered cluster knows the former fingerprints, and names them in its replies and in its calls
//! to servers that still have one. A server that finds its fingerprint among them looks for proof
//! ([`crate::succession`]). With proof, it is *superseded*. It stores that fact and fails ([`Core::judge_claims`]). Its
//! next start renames the directory, and joins the recovered cluster as a new server ([`rename_if_superseded`]). Without
//! proof, both clusters continue, and report each other.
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
use abide_types::{NodeId, Relation};

use super::addresses::AddressBook;
use super::core::Core;
use super::foreign::{ADDRESSES_MAX, ForeignServer};
use super::marks::MARK_INTERVAL;
use super::storage::Database;
use crate::disk::Disk;
use crate::documents::ClusterDocument;
use crate::errors::{ServerFailure, StartError};
use crate::identify::{Answer, ask_all, identify_at};
use crate::options::{MetadataOptions, NodeDescription};
use crate::succession::{Standpoint, has_replaced, superseded_by, survivor_of};
use crate::transport::{Channels, host_and_port};

/// How long a starting server waits for other servers to report that the cluster was recovered without it. A stopped
/// server refuses the connection at once, so only slow or starting servers cause this wait. [`super::quarantine`] handles
/// reports that arrive later.
const SUPERSEDED_CHECK_TIMEOUT: Duration = Duration::from_millis(150);

impl Core {
    /// Handles the call of a recovered server. A call proves nothing, because a copy can name the address of its original
    /// as its own. This server therefore asks for itself.
    pub(super) async fn hear_claim(&self, recovered: &pb::RecoveredCluster) {
        let fingerprint = self.fingerprint();
        if !has_replaced(&recovered.former, fingerprint) {
            return;
        }
        if survivor_of(&recovered.survivors, fingerprint).is_none() {
            return self.give_way(recovered.clone()).await;
        }
        let mut claimants = self.claimants.lock();
        if claimants.len() < ADDRESSES_MAX {
            claimants.insert(recovered.server.clone());
        }
        self.suspicion.notify_one();
    }

    /// Fails this server if `answers` prove that a recovery has replaced its cluster. Otherwise records the recovered
    /// servers among them as foreign.
    pub(super) async fn judge_claims(&self, answers: &[Answer]) {
        let own = standpoint(&self.identity(), &self.addresses);
        if let Some(successor) = own.successor(answers) {
            return self.give_way(successor).await;
        }
        for claim in own.claims(answers) {
            self.note_other_side(claim, Relation::RecoveredFromThis);
        }
    }

    /// The fingerprints of the recovered clusters whose claims this server has rejected.
    pub(super) fn unproven_successors(&self) -> Vec<u64> {
        let servers = self.foreign.lock().with(Relation::RecoveredFromThis, abide_clock::now());
        servers.into_iter().map(|server| server.fingerprint).collect()
    }

    /// Stores the successor before this server fails, because the next start may know no running server of it.
    async fn give_way(&self, successor: pb::RecoveredCluster) {
        if self.failure().borrow().is_some() {
            return;
        }
        let failure = ServerFailure::Superseded(superseded_by(&successor));
        let identity = pb::IdentityRecord { successor: Some(successor), ..self.identity() };
        if let Err(error) = self.store_identity(identity).await {
            tracing::warn!(%error, "cannot store that the cluster was recovered without this server");
        }
        self.fail(failure);
    }

    /// Tells a server with a former fingerprint of this cluster about the recovery. Records it as foreign if it keeps its
    /// cluster.
    pub(super) async fn present_recovery(&self, other: &Answer) {
        // A server below the floor would set its data aside without proof, even if this cluster is only its copy.
        if other.reply.start == 0 {
            return self.note_other_side(other, Relation::SourceOfRecovery);
        }
        let recovered = pb::RecoveredCluster {
            fingerprint: self.fingerprint(),
            former: self.former_fingerprints(),
            addresses: self.addresses.all().into_iter().map(|(_, _, address)| address).collect(),
            survivors: self.survivors(),
            server: self.place().address,
        };
        if other.reply.unproven.contains(&recovered.fingerprint) {
            self.note_other_side(other, Relation::SourceOfRecovery);
        }
        let message = pb::IdentifyRequest { recovered: Some(recovered), ..pb::IdentifyRequest::default() };
        // The next round repeats a failed call.
        let _ = identify_at(&self.channels, &other.address, 0, message, MARK_INTERVAL).await;
    }

    fn note_other_side(&self, other: &Answer, relation: Relation) {
        let server = ForeignServer { fingerprint: other.reply.fingerprint, node: other.reply.node, relation };
        self.foreign.lock().insert(&other.address, server, abide_clock::now());
    }
}

fn standpoint(identity: &pb::IdentityRecord, addresses: &AddressBook) -> Standpoint {
    Standpoint {
        fingerprint: identity.fingerprint,
        node: Some(NodeId(identity.node)),
        servers: addresses.all().into_iter().map(|(node, _, address)| (node, address)).collect(),
    }
}

/// Presents the recovered cluster at the addresses of replaced servers, until this server stops. The announcements do
/// that for the addresses of members.
pub(super) async fn call_former_addresses(core: Arc<Core>) {
    loop {
        core.wait_until_cleared().await;
        let former = core.document::<ClusterDocument>().map(|cluster| cluster.former_addresses).unwrap_or_default();
        let members = core.other_addresses();
        let former = former.into_iter().filter(|address| !members.contains(address)).collect();
        let message = |_: &str| pb::IdentifyRequest::default();
        // Most calls fail, because the lost machines are gone.
        let answers = ask_all(&core.channels, &core.options, former, message, MARK_INTERVAL).await;
        let own = core.pedigree();
        let replaced =
            answers.iter().filter(|answer| own.relation_of(&answer.pedigree()) == Relation::SourceOfRecovery);
        let calls: Vec<_> = replaced.map(|answer| core.present_recovery(answer)).collect();
        futures::future::join_all(calls).await;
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
    let successor = match identity.successor.clone().filter(|stored| has_replaced(&stored.former, fingerprint)) {
        Some(stored) => Some(stored),
        None if *options.is_move_pending.borrow() => None,
        None => ask_for_successor(&standpoint(identity, addresses), node, options).await,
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

/// Asks all configured and known servers whether a recovery has replaced the cluster of this directory.
async fn ask_for_successor(
    own: &Standpoint,
    node: &NodeDescription,
    options: &MetadataOptions,
) -> Option<pb::RecoveredCluster> {
    let channels = Channels::new(options);
    let configured = options.addresses.iter().map(|address| host_and_port(address).to_owned());
    let mut asked: BTreeSet<String> = configured.chain(own.servers.values().cloned()).collect();
    asked.remove(host_and_port(&node.address));
    let message = |_: &str| pb::IdentifyRequest::default();
    own.successor(&ask_all(&channels, options, asked, message, SUPERSEDED_CHECK_TIMEOUT).await)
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
