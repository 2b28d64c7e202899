//! Says what a restore pauses because it loses the secret headers. Start at [`line()`].

use abide_rpc::proto::snapshots::{CountSecretHeadersRequest, SecretHeaderCounts};
use abide_terminal::note;

use crate::client::Node;
use crate::failure::Failure;
use crate::output::count;

/// The line for the plan. It has numbers only if the node `reads` the backup `id` at `url`.
pub(super) async fn line(node: &Node, url: &str, id: &str, reads: bool) -> String {
    let mut affected = "the invocations and schedules that have one".to_owned();
    if reads {
        note!("counting the invocations and schedules with secret headers");
        // The restore works without the numbers.
        match counts(node, url, id).await {
            Ok(SecretHeaderCounts { invocations, schedules }) => {
                let invocations = count(invocations as usize, "invocation");
                affected = format!("{invocations} and {}", count(schedules as usize, "schedule"));
            }
            Err(failure) => note!("cannot count them: {failure}"),
        }
    }
    format!("  paused for a lost secret header: {affected}")
}

async fn counts(node: &Node, url: &str, id: &str) -> Result<SecretHeaderCounts, Failure> {
    let request = CountSecretHeadersRequest { url: url.to_owned(), id: id.to_owned() };
    let mut replies = node.reply(node.snapshots().count_secret_headers(request).await)?;
    let reply = replies.message().await.map_err(|status| node.failure(&status))?;
    reply.ok_or_else(|| node.refused("the node closed the connection before the count was complete".to_owned()))
}
