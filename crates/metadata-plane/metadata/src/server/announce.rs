//! Lets metadata servers find each other after all of them have restarted, possibly with new addresses.
//!
//! Each server *announces* itself: it sends its address and its marks (see [`super::progress`]) to all others. It does
//! so once a second, and more often until its start is registered and while there is no leader. Start at [`run`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_pacing::Backoff;
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::marks::Memory;
use abide_types::{Generation, NodeId, Relation};

use super::core::Core;
use super::foreign::ForeignServer;
use super::marks::MARK_INTERVAL;
use super::progress::Progress;
use crate::errors::ServerFailure;
use crate::identify::{Answer, IdentifyError, identify_at, pedigree};
use crate::transport::host_and_port;

/// The time limit for one round of announcements. A server that has not answered by then is asked again in the next
/// round.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// Announces this server repeatedly, until it stops.
///
/// The replies also tell the server if it was removed, or if the cluster was recovered without it. Raft cannot be
/// relied on for either. Servers that a recovery has replaced may have returned together and elected a leader of their
/// own. A removed server receives no more entries, possibly not even the one that removes it.
pub(crate) async fn run(core: Arc<Core>) {
    let mut leader = core.leader.subscribe();
    let mut registered = core.registered.subscribe();
    let mut backoff = Backoff::new(core.options.retry_pause_min, MARK_INTERVAL);
    loop {
        core.wait_until_cleared().await;
        // After a restart, raft remembers the leader that it voted for, but that leader may not
        // know this server's address.
        let needed = !*registered.borrow_and_update() || leader.borrow_and_update().is_none();
        let _ = abide_clock::timeout(ROUND_MAX, announce(&core)).await;
        core.progress.send_modify(Progress::asked_all);
        core.end_if_outdated().await;
        if !needed {
            backoff.reset();
        }
        tokio::select! {
            () = backoff.wait(), if needed => {}
            () = abide_clock::sleep(MARK_INTERVAL), if !needed => {}
            ended = leader.changed() => if ended.is_err() { return },
            ended = registered.changed() => if ended.is_err() { return },
        }
    }
}

impl Core {
    /// All addresses of possible metadata servers except this one, each once.
    pub(crate) fn other_addresses(&self) -> Vec<String> {
        let configured = self.options.addresses.iter();
        let configured = configured.map(|address| host_and_port(address).to_owned());
        let learned = self.addresses.all().into_iter();
        let learned = learned.map(|(_, _, address)| address);
        let mut all: BTreeSet<String> = configured.chain(learned).collect();
        all.remove(host_and_port(&self.description.address));
        all.into_iter().collect()
    }

    /// The request that any server answers. If this cluster has a member at `address`, the request names it.
    pub(super) fn inquiry(&self, address: &str) -> pb::IdentifyRequest {
        let nodes = self.nodes();
        let member = nodes.members().find(|(_, entry)| entry.address == address);
        let caller = self.description.address.clone();
        pb::IdentifyRequest {
            member: self.identity().node,
            expected: member.map(|(_, entry)| pb::ExpectedMember {
                name: entry.name.clone(),
                fingerprint: self.fingerprint(),
                caller,
                former: self.former_fingerprints(),
                origin: self.origin(),
            }),
            ..pb::IdentifyRequest::default()
        }
    }

    /// Handles a caller that expects a member of its own cluster at this address. If that member has this server's name
    /// but the fingerprints differ, the caller is recorded as a foreign server.
    pub(super) fn note_expectation(&self, caller: u32, expected: &pb::ExpectedMember) {
        if expected.name == self.description.name {
            let theirs = pedigree(expected.fingerprint, &expected.former, expected.origin.as_ref());
            let relation = self.pedigree().relation_of(&theirs);
            let server = ForeignServer { fingerprint: expected.fingerprint, node: caller, relation };
            self.note_server(host_and_port(&expected.caller), server);
        }
    }

    /// Records the server at `address` as foreign if it belongs to another cluster, and otherwise forgets it. If one of
    /// the clusters may replace the other, [`super::superseded`] decides that instead.
    fn note_server(&self, address: &str, server: ForeignServer) {
        let both_have_clusters = self.fingerprint() != 0 && server.fingerprint != 0;
        match server.relation {
            Relation::RecoveredFromThis | Relation::SourceOfRecovery => {}
            relation if relation == Relation::Same || !both_have_clusters => self.foreign.lock().remove(address),
            _ => self.foreign.lock().insert(address, server, abide_clock::now()),
        }
    }
}

/// Sends this server's address to the other servers and records theirs.
async fn announce(core: &Core) {
    let identity = core.identity();
    let from = pb::ServerAddress {
        node: identity.node,
        generation: identity.generation,
        address: core.description.address.clone(),
    };
    let asked = core.other_addresses().into_iter();
    let asked = asked.map(|address| announce_at(core, address, from.clone()));
    futures::future::join_all(asked).await;
}

async fn announce_at(core: &Core, address: String, from: pb::ServerAddress) {
    let Ok(reply) = identify(core, &address, Some(from)).await else {
        return look_for_other_cluster(core, address).await;
    };
    core.foreign.lock().remove(&address);
    check_removal(core, &reply);
    core.compare_marks(reply.node, &reply.marks.unwrap_or_default());
    for server in reply.servers {
        let node = NodeId(server.node);
        let generation = Generation(server.generation);
        core.addresses.learn(node, generation, &server.address);
    }
}

/// Finds out why the server at `address` did not accept an announcement. It may belong to another cluster or to a
/// recovered one, or a recovery may have replaced it. The request is therefore repeated without a fingerprint, which
/// any server answers.
async fn look_for_other_cluster(core: &Core, address: String) {
    let message = core.inquiry(&address);
    let member_name = message.expected.as_ref().map(|member| member.name.clone());
    let timeout = core.options.attempt_timeout;
    let reply = identify_at(&core.channels, &address, 0, message, timeout).await;
    let answer = Answer { is_listed: core.options.lists(&address), address, reply: reply.unwrap_or_default() };
    check_removal(core, &answer.reply);
    let relation = core.pedigree().relation_of(&answer.pedigree());
    // Another cluster may have taken over the former address of a member, for example that of a pod. This is harmless,
    // unless the address is configured or the server there has the member's name.
    if answer.is_listed || member_name.is_some_and(|name| name == answer.reply.name) {
        let server = ForeignServer { fingerprint: answer.reply.fingerprint, node: answer.reply.node, relation };
        core.note_server(&answer.address, server);
    }
    match relation {
        Relation::RecoveredFromThis => core.suspicion.notify_one(),
        Relation::RestoredFromThis if !*core.registered.borrow() => core.suspicion.notify_one(),
        Relation::SourceOfRecovery => core.present_recovery(&answer).await,
        _ => {}
    }
}

fn check_removal(core: &Core, reply: &pb::IdentifyReply) {
    if reply.member_removed && reply.fingerprint == core.fingerprint() {
        let node = NodeId(core.identity().node);
        core.fail(ServerFailure::Removed { node });
    }
}

/// Asks the server at `address` for its identity. With `from`, the request is an announcement, and carries this
/// server's address, marks and fingerprint.
pub(crate) async fn identify(
    core: &Core,
    address: &str,
    from: Option<pb::ServerAddress>,
) -> Result<pb::IdentifyReply, IdentifyError> {
    let fingerprint = if from.is_some() { core.fingerprint() } else { 0 };
    let message = pb::IdentifyRequest {
        marks: from.is_some().then(|| core.marks(Memory::Unchecked)),
        from,
        member: core.identity().node,
        ..pb::IdentifyRequest::default()
    };
    let timeout = core.options.attempt_timeout;
    identify_at(&core.channels, address, fingerprint, message, timeout).await
}
