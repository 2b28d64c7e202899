//! Sends heartbeats, and starts the first election, more often than raft would.
//!
//! Openraft waits for the answer to a heartbeat for only one heartbeat interval. Its interval is therefore as long as a round
//! trip between continents ([`reply_timeout`]), and [`send_heartbeats`] keeps the configured one.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_pacing::jittered;
use openraft::async_runtime::WatchReceiver;

use super::core::{Core, Raft};
use crate::options::MetadataOptions;

/// How often a server that starts asks for votes before raft's own timeout applies.
const FIRST_ELECTIONS: u32 = 3;

/// The longest interval that openraft accepts beside the election timeout.
pub(super) fn reply_timeout(options: &MetadataOptions) -> Duration {
    (options.election_timeout_min).saturating_sub(options.heartbeat_interval / 2) * 3 / 4
}

/// Ends with the server.
pub(super) async fn send_heartbeats(core: Arc<Core>, raft: Raft) {
    let mut leader = core.leader.subscribe();
    let own = core.node();
    while leader.wait_for(|leader| *leader == own).await.is_ok() {
        sleep(core.options.heartbeat_interval).await;
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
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
