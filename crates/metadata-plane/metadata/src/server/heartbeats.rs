//! Controls the timing of heartbeats and elections. They are faster than openraft's own while servers are healthy, and
//! elections are delayed while this server stalls.
//!
//! Openraft waits only one heartbeat interval for the reply to a heartbeat. It is therefore given an interval that is
//! long enough for a round trip between continents ([`reply_timeout`]). [`run`] triggers additional heartbeats at the
//! shorter, configured interval.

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

/// Returns the heartbeat interval to configure in openraft, which is also its timeout for replies. Openraft requires it
/// to be shorter than the election timeout.
pub(super) fn reply_timeout(options: &MetadataOptions) -> Duration {
    options.election_timeout_min.saturating_sub(options.heartbeat_interval / 2) * 3 / 4
}

/// Runs once per heartbeat interval until the server stops. On a leader, it sends a heartbeat. On every server, it
/// measures the stalls of this process. After repeated stalls, it disables elections until the leader has been silent
/// for the election timeout plus the patience ([`super::stalls`]).
pub(super) async fn run(core: Arc<Core>, raft: Raft) {
    if !replay::wait_for_end(&core, &raft).await {
        return;
    }
    raft.runtime_config().elect(true);
    let options = &core.options;
    let mut last_round = now();
    let mut unconfirmed = None;
    loop {
        sleep(options.heartbeat_interval).await;
        let before = last_round;
        let now = now();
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
        let is_silent = unconfirmed.is_some_and(|unconfirmed| unconfirmed.is_silent(options, patience));
        core.is_silent.store(is_silent, Relaxed);
        if leads && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Counts the rounds of heartbeats since a majority last acknowledged this leader.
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

    /// Whether the leader should pause its heartbeats, because no majority acknowledges them.
    ///
    /// If a leader can send but not receive, its heartbeats keep the followers from voting for another server. Pauses
    /// therefore alternate with equally long attempts to reach a majority. By default, the first pause begins after 10
    /// unacknowledged rounds plus the patience, and each period lasts 20 rounds.
    ///
    /// Openraft's own pause is measured by the clock. With it, a leader that stalls for one second stays silent for two
    /// more, and is always replaced. Counting rounds leaves out the time in which the leader did not run.
    fn is_silent(self, options: &MetadataOptions, patience: Duration) -> bool {
        let tried = options.heartbeat_interval.saturating_mul(self.rounds);
        let period = options.election_timeout_max * 2;
        tried
            .checked_sub(options.election_timeout_max + patience)
            .is_some_and(|beyond| (beyond.as_nanos() / period.as_nanos()).is_multiple_of(2))
    }
}

/// Starts early elections, so that a cluster has a leader soon after all its servers have restarted. If a leader
/// already exists, the other servers refuse the pre-vote, so the attempts do no harm.
///
/// After its start, a follower refuses to vote for `election_timeout_max`, in case its leader still runs. The attempts
/// therefore continue until raft's own timeout applies.
pub(super) async fn elect_first(core: Arc<Core>, raft: Raft) {
    let state = || {
        let vote = raft.server_metrics().borrow_watched().vote;
        (vote, *core.last_contact.lock())
    };
    let first = state();
    if core.wait_until_checked().await.is_err() || core.is_replaying(&raft) {
        return;
    }
    let end = now() + core.options.election_timeout_max + core.options.election_timeout_min;
    while now() < end {
        sleep(jittered(core.options.heartbeat_interval, 0.5..3.0)).await;
        if state() != first || raft.is_leader() || raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}
