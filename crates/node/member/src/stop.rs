//! Stops a member in an order that fails no request.

use std::time::Duration;

use abide_clock::{now, timeout_at};
use abide_node_status::state::{Member, NodeState};
use tokio_util::sync::CancellationToken;

use crate::hand_over::{finish_steps, hand_over};

/// The share of `shutdown-timeout` that the hand-over may take.
const HAND_OVER_SHARE: f64 = 0.5;
/// The end of `shutdown-timeout` is kept for closing the stores.
const CLOSING_TIME: Duration = Duration::from_millis(500);

/// Hands the leadership over while everything still works, lets requests and steps finish, and then stops the parts from
/// the clients inwards. Returns after `shutdown-timeout` at the latest.
pub async fn stop(
    state: &NodeState,
    member: &Member,
    background: &CancellationToken,
    stop_clients: impl Future<Output = ()>,
) {
    let timeout = state.config.shutdown_timeout;
    let started = now();
    hand_over(member, started + timeout.mul_f64(HAND_OVER_SHARE)).await;
    let stopped = async {
        tokio::join!(stop_clients, finish_steps(member, started + timeout.saturating_sub(CLOSING_TIME)));
        if let Some(processors) = member.processors.get() {
            processors.stop().await;
        }
        background.cancel();
        member.controller.stop().await;
        if let Some(server) = state.server.get() {
            server.shutdown().await;
        }
        member.metadata.close();
        member.fabric.close();
    };
    if timeout_at(started + timeout, stopped).await.is_err() {
        tracing::warn!(?timeout, "stopped before all tasks had finished; committed data is safe");
    }
}
