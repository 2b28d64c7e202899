//! Retries failing calls as soon as their service is back. Start at [`hurry`].
//!
//! After a few failures, a call waits up to a minute for its next attempt. That suits production, but not a developer
//! who has just fixed the handler.

use std::sync::Arc;
use std::time::Duration;

use abide_service_protocol::ErrorCode;
use futures::FutureExt as _;
use reqwest::Method;
use tokio::sync::Notify;

use crate::invocations::{Filter, latest};
use crate::server::{Server, route};

/// The most calls that are retried early.
const CALLS_MAX: usize = 1000;
/// An attempt that has begun just before the return of the service has failed within this time.
const STRAGGLERS_AFTER: Duration = Duration::from_millis(500);

/// Ends the back-off of all calls whenever a service has `returned`.
pub(super) async fn hurry(server: Server, returned: Arc<Notify>) {
    loop {
        returned.notified().await;
        resume(&server, None).await;
        tokio::time::sleep(STRAGGLERS_AFTER).await;
        // The command and the registration both report a return. A second retry would use up another attempt.
        let _ = returned.notified().now_or_never();
        resume(&server, Some(ErrorCode::Rt0010)).await;
    }
}

/// Resumes the calls that back off, or only those whose last attempt has failed with `code`.
async fn resume(server: &Server, code: Option<ErrorCode>) {
    let filter = Filter { status: Some("backing-off"), ..Filter::default() };
    let (calls, _) = latest(server, &filter, CALLS_MAX).await.unwrap_or_default();
    // The oldest first, as they were called.
    for call in calls.iter().rev() {
        if code.is_none_or(|code| call.last_failure_error_code.as_deref() == Some(code.as_str())) {
            // If this fails, the call still continues after its back-off.
            let _ = server.admin(Method::PATCH, &route(&["invocations", &call.id, "resume"]), None).await;
        }
    }
}
