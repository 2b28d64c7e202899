//! Requests that come at the worst moment, mostly of a failover, which random faults rarely hit. All cases need three
//! nodes and one partition.

use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::Operation;
use abide_partition_client::streams::{ReadStream, Reader, Start};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join};

use super::jobs::{Tools, returns};
use super::streams::{append, check_up_to_date, create, path_of};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::node::ingress::TAILS;
use crate::partitions::operators::waits::{wait_until_complete, wait_until_idle};
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// The leader is frozen for this long, which is enough for its successor to acknowledge an append.
const FROZEN_FOR: Duration = Duration::from_secs(5);

/// Reads a stream at a leader that has not noticed its successor. It must not call its old page up to date.
///
/// # Errors
/// A rule did not hold.
pub fn read_at_deposed_leader(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let leader = calm_leader(cluster, parts)?;
    let token = parts.ledger.next_token();
    let id = path_of(token).id();
    let ingress = parts.surroundings.ingress.clone();
    let first = ask(cluster, parts, move |tools| tools.change_stream(id, create(token, "first")).boxed())?.end;
    // This reader makes the node cache the stream.
    let follow = move |_| async move { Reader::new(&TAILS.get(), id, first.map(Start::Offset)).wait().await };
    let follower = cluster.begin(async move { ingress.run(leader, follow).await });
    cluster.run_for(Duration::from_millis(200))?;
    cluster.set_isolated(leader, true);
    cluster.freeze(leader, FROZEN_FOR);
    let second = ask(cluster, parts, move |tools| tools.change_stream(id, append("second")).boxed())?.end;
    let read = move |client: PartitionClient| async move {
        let mut reader = Reader::new(&TAILS.get(), id, first.map(Start::Offset));
        let patience = Duration::from_secs(1);
        let long_poll = timeout(patience, reader.wait_until(sleep(patience / 10)));
        <[_; 2]>::from(join(timeout(patience, client.read_stream(id, ReadStream::default())), long_poll).await)
    };
    let pages = ask(cluster, parts, move |tools| tools.api.ingress.run(leader, read).boxed())?;
    follower.abort();
    cluster.set_isolated(leader, false);
    let mut answered = pages.iter().flatten().flatten().flatten();
    answered.try_for_each(|page| check_up_to_date(page, second)).map_err(Violation)
}

/// Reads a stream more than a page behind the cache of its node. That page is not up to date.
///
/// # Errors
/// A rule did not hold.
pub fn read_behind_cache(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    calm_leader(cluster, parts)?;
    ask(cluster, parts, |tools| tools.lag_on_stream().boxed())?.map_err(Violation)
}

/// Cancels an invocation once, through a node that gets no answer before the leader fails. That node repeats the
/// request, which must not interrupt the compensation.
///
/// # Errors
/// A rule did not hold.
pub fn cancel_during_failover(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let leader = calm_leader(cluster, parts)?;
    let token = parts.ledger.next_token();
    let invocation = parts.clients.tools().api.invocation("Programs/refund", None, token);
    let id = invocation.id;
    let entry = (leader + 1) % cluster.count();
    let ingress = parts.surroundings.ingress.clone();
    ask(cluster, parts, move |tools| {
        async move { join(tools.api.send(&invocation), tools.note(token)).await }.boxed()
    })?;
    cluster.set_cut(leader, entry, true);
    let cancel = move |client: PartitionClient| async move { client.operate(id, Operation::Cancel).await };
    cluster.send_command(async move { ingress.run(entry, cancel).await });
    cluster.run_for(Duration::from_millis(300))?;
    cluster.cut_power(leader);
    cluster.finish_commands()?;
    cluster.set_cut(leader, entry, false);
    cluster.start(leader);
    let outcome = ask(cluster, parts, move |tools| tools.result(id).boxed())?.and_then(|result| returns(result, token));
    outcome.map_err(|problem| Violation(format!("the compensation was interrupted: {problem}")))
}

fn calm_leader(cluster: &mut ControlPlane, parts: &Parts) -> Result<HostId, Violation> {
    wait_until_idle(cluster, parts)?;
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    cluster.leaders().into_values().next().ok_or_else(|| Violation("no leader".to_owned()))
}

/// Runs a request of a client to its end.
fn ask<T: Send + 'static>(
    cluster: &mut ControlPlane,
    parts: &Parts,
    request: impl FnOnce(&Tools) -> BoxFuture<'_, T> + Send + 'static,
) -> Result<T, Violation> {
    let clients = parts.clients.clone();
    cluster.ask(async move { request(clients.tools()).await })
}
