//! Sets the pace of heartbeats and elections: faster than raft's while servers are healthy, and slower while they
//! stall.
//!
//! Openraft waits for the answer to a heartbeat for only one heartbeat interval. Its interval is therefore as long as a
//! round trip between continents ([`reply_timeout`]), and [`keep`] keeps the configured one.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_pacing::jittered;
use openraft::async_runtime::WatchReceiver;

use super::contact::confirmed_at;
use super::core::{Core, Raft};
use super::replay;
use crate::options::MetadataOptions;

/// How often a server that starts asks for votes before raft's own timeout applies.
const FIRST_ELECTIONS: u32 = 3;

/// The longest interval that openraft accepts beside the election timeout.
pub(super) fn reply_timeout(options: &MetadataOptions) -> Duration {
    options.election_timeout_min.saturating_sub(options.heartbeat_interval / 2) * 3 / 4
}

/// Sends the heartbeats of a leader, and lets a follower start elections unless it has reason to be patient. Ends with
/// the server.
pub(super) async fn keep(core: Arc<Core>, raft: Raft) {
    if !replay::wait_for_end(&core, &raft).await {
        return;
    }
    raft.runtime_config().elect(true);
    let options = &core.options;
    let (mut last_round, mut unconfirmed) = (now(), None);
    loop {
        sleep(options.heartbeat_interval).await;
        let (before, now) = (last_round, now());
        last_round = now;
        let late = (now - before).saturating_sub(options.heartbeat_interval);
        core.stalls.lock().observe(now, late);
        let patience = core.patience();
        let waited = now - *core.last_contact.lock();
        let may_elect = patience.is_zero() || options.election_timeout_max + patience <= waited;
        raft.runtime_config().elect(may_elect);

        let leads = *core.leader.borrow() == core.node();
        let confirmed = leads.then(|| confirmed_at(&raft));
        unconfirmed = confirmed.map(|at| Unconfirmed::after_round(unconfirmed, at));
        let is_silent = unconfirmed.is_some_and(|it| it.is_silent(options, patience));
        core.is_silent.store(is_silent, Relaxed);
        if leads && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// The heartbeats that a leader has sent since a majority last confirmed it.
#[derive(Debug, Clone, Copy)]
struct Unconfirmed {
    confirmed_at: Option<Instant>,
    rounds: u32,
}

impl Unconfirmed {
    fn after_round(before: Option<Self>, confirmed_at: Option<Instant>) -> Self {
        let before = before.filter(|before| before.confirmed_at == confirmed_at);
        Self { confirmed_at, rounds: before.map_or(1, |before| before.rounds.saturating_add(1)) }
    }

    /// Whether the leader pauses its heartbeats. If it can send but not receive, its followers would otherwise refuse
    /// to vote for another server. Pauses alternate with equally long attempts to reach a majority again.
    ///
    /// Openraft has such a pause too, but measures it by the clock. A leader that had stalled for a second then fell
    /// silent for two more, and was always replaced. Counting rounds leaves out the time in which the leader did not
    /// run.
    fn is_silent(self, options: &MetadataOptions, patience: Duration) -> bool {
        let tried = options.heartbeat_interval.saturating_mul(self.rounds);
        let period = options.election_timeout_max * 2;
        tried
            .checked_sub(options.election_timeout_max + patience)
            .is_some_and(|beyond| (beyond.as_nanos() / period.as_nanos()).is_multiple_of(2))
    }
}

/// Elects a leader soon after all servers have restarted. If one exists, the others refuse the pre-vote.
pub(super) async fn elect_first(core: Arc<Core>, raft: Raft) {
    let state = || {
        let vote = raft.server_metrics().borrow_watched().vote;
        (vote, *core.last_contact.lock())
    };
    let first = state();
    if core.wait_until_checked().await.is_err() || core.is_replaying(&raft) {
        return;
    }
    for _ in 0..FIRST_ELECTIONS {
        sleep(jittered(core.options.heartbeat_interval, 0.5..3.0)).await;
        if state() != first || raft.is_leader() || raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}
