//! Recognizes signals and operations that a client has sent again.

use bytes::Bytes;

use crate::proto::Invocation;

/// The number of external signal requests that an invocation remembers to detect retries. The
/// ingress retries within moments, so a few are enough.
const RECENT_REQUESTS_MAX: usize = 8;

/// Whether an external request was applied to the invocation. Signals from other invocations have no
/// request id, because the outbox delivers them exactly once.
pub(crate) fn has_request(invocation: &Invocation, request: &Bytes) -> bool {
    !request.is_empty() && invocation.recent_requests.contains(request)
}

/// Remembers a request and returns `true`, or returns `false` if it was applied before. A request without an id always
/// counts as new.
pub(crate) fn remember_request(invocation: &mut Invocation, request: Bytes) -> bool {
    if request.is_empty() {
        return true;
    }
    if has_request(invocation, &request) {
        return false;
    }
    if invocation.recent_requests.len() >= RECENT_REQUESTS_MAX {
        invocation.recent_requests.remove(0);
    }
    invocation.recent_requests.push(request);
    true
}
