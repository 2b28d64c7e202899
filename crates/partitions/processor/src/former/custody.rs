//! The task that decides the fate of one former store. Start at [`keep`].

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use abide_log::LogChain;
use abide_metadata::View;
use abide_pacing::Backoff;
use abide_partition_client::PartitionClient;
use abide_partition_store::{PartitionStore, PartitionStores};
use abide_rpc::proto::partition::snapshot_reply::Kind as Answer;
use abide_rpc::proto::partition::snapshot_request::Kind as Ask;
use abide_rpc::proto::partition::{ReplicaDisk, SnapshotRequest, TrimLog};
use abide_state_machine::lineage::Announcement;
use abide_supervisor::may_block;
use abide_types::{Lsn, NodeId, PartitionId, Timestamp, error_chain};
use tokio::sync::watch;

use super::disposal::{Decision, Fate, dispose};
use super::doubt::Doubt;
use super::proof::End;
use crate::node::chain_store::superseded;
use crate::node::context::Context;
use crate::node::former_stores::History;

/// The first and the longest pause between two questions to the leader.
const ASK_AFTER: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(2));
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The pause after a failure of this node's disk.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Returns when the store is gone, or when a new replica on this node may use it. `history` is what the caller knows.
/// If the caller cancels this, it must remove the store from the list of former stores.
pub(crate) async fn keep(
    context: &Context,
    client: &PartitionClient,
    stores: &Arc<PartitionStores>,
    partition: PartitionId,
    history: History,
) -> Fate {
    let custody = Custody { context, client, partition, history: watch::Sender::new(history) };
    loop {
        let reason = match custody.run(stores).await {
            Ok(fate) => return fate,
            Err(error) => error_chain(&*error),
        };
        tracing::warn!(%partition, reason, "cannot dispose of a former store; trying again in {RETRY_AFTER:?}");
        abide_clock::sleep(RETRY_AFTER).await;
    }
}

struct Custody<'a> {
    context: &'a Context,
    client: &'a PartitionClient,
    partition: PartitionId,
    history: watch::Sender<History>,
}

impl Custody<'_> {
    async fn run(&self, stores: &Arc<PartitionStores>) -> Result<Fate, Box<dyn Error + Send + Sync>> {
        let partition = self.partition;
        let mut store = may_block(|| stores.partition(partition))?;
        while store.is_installing() {
            let installed = may_block(|| store.install_some());
            // A damaged replacement ends the installation, and is kept like any store without a position.
            if !store.is_position_lost() {
                installed?;
            }
            tokio::task::yield_now().await;
        }
        let doubt = Doubt::about(stores, partition);
        let decision = if store.has_content() {
            self.wait_for_decision(&mut store, &doubt).await?
        } else {
            Decision::local(Fate::Delete)
        };
        let history = *self.history.borrow();
        dispose(self.context, stores, store, history, decision)?;
        may_block(|| doubt.clear())?;
        Ok(decision.fate)
    }

    /// Offers the store to other replicas until its fate is decided.
    async fn wait_for_decision(&self, store: &mut PartitionStore, doubt: &Doubt) -> io::Result<Decision> {
        let end = may_block(|| End::of(store));
        let listed = &self.context.inbox.former_stores;
        listed.insert(self.partition, store.reader(), end.epoch.unwrap_or_default(), self.history.clone());
        let examined = async {
            let mut backoff = Backoff::new(ASK_AFTER.0, ASK_AFTER.1);
            loop {
                if let Some(decision) = self.examine(&end).await {
                    return decision;
                }
                backoff.wait().await;
            }
        };
        let decision = tokio::select! {
            biased;
            // After the note is written, this branch is disabled and the others continue.
            Err(error) = self.note_missing_proof(doubt) => Err(error),
            () = self.until_reusable(&end) => Ok(Decision::local(Fate::Reuse)),
            decision = examined => Ok(decision),
        };
        listed.remove(self.partition);
        decision
    }

    /// Waits until the store has no proof, which it can also lose later, and notes that for the next start.
    async fn note_missing_proof(&self, doubt: &Doubt) -> io::Result<()> {
        // The sender is in `self`, so this cannot fail.
        let _ = self.history.subscribe().wait_for(|history| *history != History::Prefix).await;
        may_block(|| doubt.note())
    }

    async fn until_reusable(&self, end: &End) {
        let mut views = self.context.views.clone();
        let mut histories = self.history.subscribe();
        loop {
            let history = *histories.borrow_and_update();
            if self.is_reusable(end, history, &views.borrow_and_update()) {
                return;
            }
            tokio::select! {
                biased;
                Ok(()) = views.changed() => {}
                _ = histories.changed() => {}
            }
        }
    }

    /// Whether a replica on this node can continue with the store.
    fn is_reusable(&self, end: &End, history: History, view: &View) -> bool {
        if end.applied > Lsn::ZERO {
            return history == History::Prefix && self.is_placed_here(view);
        }
        // A replica never serves a store without a position. It keeps the files until a copy reaches the end of the log
        // on its own log server. A learner has no such log, and would wait for ever.
        let entry = view.partition_table.partitions.get(&self.partition);
        entry.is_some_and(|entry| entry.replicas.contains(&self.context.node.node))
    }

    /// Collects evidence once. Returns `None` if the store has to stay for now, as it does while no leader answers.
    async fn examine(&self, end: &End) -> Option<Decision> {
        let cached = self.context.chains.subscribe(self.partition).borrow().clone();
        self.compare_with_log(end, &cached).await;
        // The store is in the way of a replica, which may be the one that has to lead.
        if *self.history.borrow() == History::Diverged && self.is_placed_here(&self.context.view()) {
            return Some(Decision::local(Fate::SetAside));
        }
        let Answer::Trim(leader) = self.ask(Ask::Trim(TrimLog { dry_run: true, ..TrimLog::default() })).await? else {
            return None;
        };
        self.compare_with_leader(end).await?;
        // The leader may know a recovery or voters that the cache lacks.
        let (_, chain) = self.context.chains.load(self.partition).await.ok()?;
        self.compare_with_log(end, &chain).await;
        // A leader that has not reached the open segment was deposed.
        let open = chain.last().filter(|open| open.base() <= Lsn(leader.possible))?;

        let view = self.context.view();
        let history = *self.history.borrow();
        if self.is_placed_here(&view) {
            let fate = if self.is_reusable(end, history, &view) { Fate::Reuse } else { Fate::SetAside };
            return Some(Decision::local(fate));
        }
        let is_proven = history == History::Prefix;
        let entry = view.partition_table.partitions.get(&self.partition)?;
        let voters = open.nodes().chain(entry.replicas.iter().copied());
        // If the store's position says nothing, the voters must have all records before their own segment.
        let last = if is_proven && end.applied > Lsn::ZERO { end.applied } else { open.base().previous() };
        let on_all_voters = voters.map(|voter| on_disk(&leader.disks, voter)).min().flatten();
        let is_redundant = on_all_voters >= Some(last);
        let fate = if is_proven { Fate::Delete } else { Fate::SetAside };
        is_redundant.then_some(Decision { fate, on_all_voters })
    }

    async fn compare_with_log(&self, end: &End, chain: &LogChain) {
        let is_unknown = *self.history.borrow() == History::Unknown;
        if superseded(chain, end.last_recovery, end.applied).is_some() {
            self.history.send_replace(History::Diverged);
        } else if is_unknown && end.matches_log(self.context, chain).await {
            self.history.send_replace(History::Prefix);
        }
    }

    /// Returns `None` if the leader does not answer.
    async fn compare_with_leader(&self, end: &End) -> Option<()> {
        if let Some(own) = end.author
            && let Answer::Author(author) = self.ask(Ask::AuthorOf(end.applied.0)).await?
        {
            let committed = Announcement { lsn: Lsn(author.lsn), at: Timestamp(author.at) };
            self.history.send_replace(if own == committed { History::Prefix } else { History::Diverged });
        }
        Some(())
    }

    async fn ask(&self, question: Ask) -> Option<Answer> {
        self.client
            .ask_about_snapshots(self.partition, SnapshotRequest { kind: Some(question) }, ANSWER_WITHIN)
            .await
            .ok()
    }

    fn is_placed_here(&self, view: &View) -> bool {
        let entry = view.partition_table.partitions.get(&self.partition);
        entry.is_some_and(|entry| entry.holds(self.context.node.node))
    }
}

/// The last record whose effects `voter` has recently reported to be on its disk. An old report does not count, because
/// the disk of a silent node may be lost.
fn on_disk(disks: &[ReplicaDisk], voter: NodeId) -> Option<Lsn> {
    let disk = disks.iter().find(|disk| disk.node == voter.0 && disk.in_reach)?;
    Some(Lsn(disk.durable))
}
