//! Repeats a request until a leader answers it, or until the partition has been unavailable for the leader timeout.
//!
//! A leader holds a request for a result while the handler runs, and that time must not count toward the timeout. To
//! the client, however, such a leader looks the same as one that cannot commit. The client tells them apart with a
//! second query, which the leader can answer only after a commit. Start at [`PartitionClient::ask`].

use std::time::Duration;

use abide_clock::{Instant, now, sleep, sleep_until, timeout_at};
use abide_pacing::Backoff;
use abide_probe::{self as probe, Probe};
use abide_rpc::proto::partition::instance_request::Kind;
use abide_rpc::{CallError, Service};
use abide_types::{InvocationId, NodeId, PartitionId, PartitionKey};
use futures::future::BoxFuture;
use tokio::sync::{oneshot, watch};

use super::PartitionClient;
use crate::api::RouteError;
use crate::leaders::Leaders;
use crate::metrics::AttemptResult;
use crate::protocol::{Mode, Request, Response, STREAM_WAIT_MAX, WAIT_MAX};
use crate::responder::Responder;

/// The timeout of one attempt to reach a leader. It is longer than [`WAIT_MAX`], for which a leader holds a request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
/// A leader that knows that it was replaced answers its open requests within this time.
const LAST_ANSWERS_WITHIN: Duration = Duration::from_millis(500);
/// The pauses between two attempts.
const RETRY_AFTER: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// How long a request waits for a result before the client checks that the partition commits.
const CHECK_AFTER: Duration = Duration::from_secs(2);

impl PartitionClient {
    /// Retries the request until a leader answers it.
    pub(crate) async fn ask(&self, partition: PartitionId, request: Request) -> Result<Response, RouteError> {
        let waited = self.leader_timeout;
        let mut deadline = now() + waited;
        let mut leaders = self.inner.leaders.clone();
        let mut backoff = RETRY_AFTER;
        let mut is_first = true;
        let mut refusal = None;
        loop {
            let is_first = std::mem::take(&mut is_first);
            let mut has_served = false;
            let response = tokio::select! {
                biased;
                response = self.ask_leader(&mut leaders, partition, &request) => response,
                () = self.stalled(partition, &request, deadline, &mut has_served) => break,
            };
            let how = AttemptResult::of(response.as_ref());
            self.inner.metrics.ended(partition, how);
            refusal = match response {
                Some(Response::NotLeader) | None => None,
                // Only the refusal of the first attempt is final. After a retry, an earlier attempt can still be on its
                // way into the log, so the call may yet have an effect.
                Some(Response::Refused(refusal)) if is_first => {
                    return Err(RouteError::Refused(refusal));
                }
                Some(Response::Overloaded | Response::Refused(_)) => Some(RouteError::Overloaded { partition }),
                // A partition that stops transfers its leadership if another replica can lead.
                Some(Response::Stopped(reason)) => Some(RouteError::Stopped { partition, reason }),
                Some(response) => return Ok(response),
            };
            if has_served {
                deadline = now() + waited;
            }
            if deadline <= now() {
                break;
            }
            // The metadata plane announces the next leader, which may not accept requests
            // immediately.
            tokio::select! {
                changed = leaders.changed() => if changed.is_err() {
                    return Err(refusal.unwrap_or(RouteError::ShuttingDown));
                },
                () = backoff.wait() => {}
            }
            probe::reached(Probe::RequestRetried);
        }
        Err(refusal.unwrap_or(RouteError::NoLeader { partition, waited }))
    }

    /// Returns when the client has to give up on an unanswered attempt. For a request that waits for a result, it
    /// checks that the partition commits. If so, it sets `has_served` and never returns, because the leader only waits
    /// for the handler.
    async fn stalled(&self, partition: PartitionId, request: &Request, deadline: Instant, has_served: &mut bool) {
        match request {
            Request::Invoke { mode: Mode::Call, .. } | Request::Attach(_) => {
                let sent = now();
                sleep_until(sent + CHECK_AFTER.min(deadline.saturating_duration_since(sent) / 2)).await;
                *has_served = timeout_at(deadline, self.commits_after(partition, sent)).await == Ok(true);
                if *has_served {
                    std::future::pending().await
                }
            }
            // Nodes follow instances all the time, so a check for commits would keep idle partitions writing.
            Request::ChangeInstance(change) if matches!(change.kind, Some(Kind::Follow(_))) => {
                sleep_until(deadline + WAIT_MAX).await
            }
            Request::ReadStream(read) if read.waits => sleep_until(deadline + STREAM_WAIT_MAX).await,
            _ => sleep_until(deadline).await,
        }
    }

    /// Checks that the partition has committed a record after `since`, and returns false if no leader answers. One
    /// query serves all requests that were sent before it.
    fn commits_after(&self, partition: PartitionId, since: Instant) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut known = self.inner.committed_after[usize::from(partition.0)].lock().await;
            if known.is_none_or(|known| known <= since) {
                // A leader commits a record before it says that an invocation does not exist.
                let query = Request::Output(InvocationId::new(PartitionKey(0), [0; 16]));
                let sent = now();
                if self.ask(partition, query).await.is_err() {
                    return false;
                }
                *known = Some(sent);
            }
            true
        })
    }

    /// Sends the request once to the current leader. `None` if there is no leader, or if its answer is lost.
    async fn ask_leader(
        &self,
        leaders: &mut watch::Receiver<Leaders>,
        partition: PartitionId,
        request: &Request,
    ) -> Option<Response> {
        let node = leaders.borrow_and_update().node_of(partition)?;
        let is_local = node == self.inner.fabric.identity().node;
        if let Request::Invoke { .. } = request {
            self.inner.metrics.routed(is_local);
        }
        if is_local {
            return self.ask_local(partition, request.clone()).await;
        }
        tokio::select! {
            biased;
            response = self.ask_remote(node, partition, request.clone()) => response,
            // A leader that is cut off from the others may not learn that it was replaced.
            () = replaced(leaders, partition, node) => {
                // The next attempt starts without a pause.
                leaders.mark_changed();
                None
            }
        }
    }

    async fn ask_local(&self, partition: PartitionId, request: Request) -> Option<Response> {
        let (sender, receiver) = oneshot::channel();
        let responder = Responder::Local(sender);
        self.inner.local.ask(partition, request, responder);
        receiver.await.ok()
    }

    async fn ask_remote(&self, node: NodeId, partition: PartitionId, request: Request) -> Option<Response> {
        let payload = request.encode(partition);
        let answer = self.inner.fabric.call(node, Service::Partition, payload, RESPONSE_TIMEOUT).await;
        let answer = match answer {
            Ok(answer) => answer,
            Err(CallError::Full) => return Some(Response::Overloaded),
            Err(_) => return None,
        };
        match Response::decode(answer, partition) {
            Ok(response) => Some(response),
            Err(error) => {
                tracing::warn!(%node, %partition, %error, "cannot decode the response of a leader");
                None
            }
        }
    }
}

/// Waits until `node` no longer leads `partition`, and has had time to send its last answers.
async fn replaced(leaders: &mut watch::Receiver<Leaders>, partition: PartitionId, node: NodeId) {
    let other = leaders.wait_for(|leaders| leaders.node_of(partition) != Some(node));
    let is_replaced = other.await.is_ok();
    if is_replaced { sleep(LAST_ANSWERS_WITHIN).await } else { std::future::pending().await }
}
