//! The job that repairs a failed workflow with the real planner and executor. Impatient clients and faults interrupt
//! and repeat the repair. The ledger finds any finished step that runs again.

use std::sync::Arc;

use abide_inspection::plan::{Planner, Reason, Replayer, Terms, UnreadRecording};
use abide_partition_client::api::Outcome;
use abide_partition_client::{PartitionClient, Stored};
use abide_schema::Schema;
use abide_service_protocol::replay::Verdict;
use abide_types::{DeploymentId, InvocationId};
use futures::future::BoxFuture;

use super::jobs::{Tools, returns};
use crate::partitions::node::ingress::INVOKER;
use crate::partitions::program::{Item, Token};

impl Tools {
    pub(super) async fn rent(&self, token: Token) -> Result<(), String> {
        let run = self.api.invocation("Rental/run", Some(token), token);
        self.ledger.expect(&[Item { list: 0, token }]);
        self.api.send(&run).await;
        loop {
            match self.result(run.id).await? {
                Outcome::Failure(failure) if failure.message == "a bug" => {
                    self.api.request(&(run.id, Arc::clone(&self.api.schema)), repair).await;
                    abide_clock::sleep(self.api.random.millis(1..100)).await;
                }
                outcome => return returns(outcome, token),
            }
        }
    }
}

/// Tries once. The workflow's result shows whether that has worked.
async fn repair(client: PartitionClient, (id, schema): (InvocationId, Arc<Schema>)) -> Option<()> {
    // The payment always fails under its first id, and so also in a replay.
    let terms = Terms { accepted: vec![Reason::RetainedFailure], ..Terms::new(&|_| true, schema) };
    Planner::new(&client, terms).repair(vec![id], &NodeReplays).await;
    Some(())
}

/// Replays through the invoker of the node that has the request.
struct NodeReplays;

impl Replayer for NodeReplays {
    fn replay<'a>(
        &'a self,
        _: &'a Stored,
        at: DeploymentId,
        recording: UnreadRecording<'a>,
    ) -> BoxFuture<'a, Option<Verdict>> {
        Box::pin(async move {
            Some(match recording.await {
                Ok(read) => INVOKER.get().replay(at, read.recording).await,
                Err(reason) => Verdict::Unknown(reason),
            })
        })
    }
}
