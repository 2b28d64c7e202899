//! Keeps requests within the size that the platform of a deployment accepts. Start at [`RequestLimits::fit_state`].
//!
//! A handler needs its whole journal, but it can ask later for state that the Start message lacks. The state therefore
//! gets only the room that the journal leaves.
//!
//! The limit of AWS Lambda is known. Other platforms and proxies reveal that they have a limit by answering 413.
//! Further requests then get only as much state as fits into half the size of the rejected request.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_types::DeploymentId;
use parking_lot::RwLock;

use crate::api::Attempt;
use crate::transport::function::EVENT_BYTES_MAX;

/// The maximum size of a request body for an AWS Lambda function. It is less than that of an event, which contains the
/// body in Base64, and also the headers.
const FUNCTION_BYTES_MAX: usize = EVENT_BYTES_MAX / 4 * 3 - 64 * 1024;
/// The most bytes that the encoding adds to an entry of the journal or of the state.
const ENTRY_OVERHEAD: usize = 18;
/// A request with less state than this is not sent again after a 413, because the state is not the cause.
const STATE_BYTES_MIN: usize = 4096;
/// A limit is forgotten after this time, because an operator may have raised it.
const REMEMBERED: Duration = Duration::from_secs(600);

/// The deployments that have recently rejected a request as too large.
#[derive(Default)]
pub(crate) struct RequestLimits(RwLock<BTreeMap<DeploymentId, Limit>>);

struct Limit {
    bytes: usize,
    until: Instant,
}

impl RequestLimits {
    /// Removes the entries of the state for which the request has no room.
    pub(crate) fn fit_state(&self, attempt: &mut Attempt, deployment: DeploymentId, is_function: bool, now: Instant) {
        let learned = self.0.read().get(&deployment).and_then(|limit| (now < limit.until).then_some(limit.bytes));
        let known = is_function.then_some(FUNCTION_BYTES_MAX);
        let Some(limit) = learned.into_iter().chain(known).min() else {
            return;
        };
        let mut room = limit.saturating_sub(required_bytes(attempt));
        let entries = attempt.state.len();
        attempt.state.retain(|(name, value)| {
            let left = room.checked_sub(entry_bytes(name, value));
            room = left.unwrap_or(room);
            left.is_some()
        });
        attempt.partial_state |= attempt.state.len() < entries;
    }

    /// Notes that the deployment has rejected a request of `bytes` as too large, and lowers its limit to half of that.
    pub(crate) fn on_rejected(&self, deployment: DeploymentId, bytes: usize, now: Instant) {
        let mut all = self.0.write();
        all.retain(|_, limit| now < limit.until);
        let limit = all.entry(deployment).or_insert(Limit { bytes, until: now + REMEMBERED });
        limit.bytes = limit.bytes.min(bytes / 2);
    }
}

/// The size of the attempt's request. `None` if it has so little state that a smaller request is not worth trying.
pub(crate) fn reducible_bytes(attempt: &Attempt) -> Option<usize> {
    let entries = attempt.state.iter();
    let state: usize = entries.map(|(name, value)| entry_bytes(name, value)).sum();
    (state >= STATE_BYTES_MIN).then(|| state + required_bytes(attempt))
}

/// The size of the request without any state.
fn required_bytes(attempt: &Attempt) -> usize {
    let keys = [&attempt.target.key, &attempt.idempotency_key];
    let keys: usize = keys.into_iter().flatten().map(String::len).sum();
    keys + attempt.journal_bytes() as usize + attempt.journal.len() * ENTRY_OVERHEAD
}

fn entry_bytes(name: &[u8], value: &[u8]) -> usize {
    name.len() + value.len() + ENTRY_OVERHEAD
}
