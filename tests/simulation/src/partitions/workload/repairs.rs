//! The job that repairs a failed workflow with the real planner. Impatient clients and faults interrupt and repeat the
//! repair. The ledger finds any finished step that runs again.

use abide_inspection::plan::{Planner, Restart};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::{Outcome, RestartOutcome};
use abide_types::InvocationId;

use super::jobs::{Tools, returns};
use crate::partitions::program::{Item, Token};

impl Tools {
    pub(super) async fn rent(&self, token: Token) -> Result<(), String> {
        let run = self.api.invocation("Rental/run", Some(token), token);
        self.ledger.expect(&[Item { list: 0, token }]);
        self.api.send(&run).await;
        loop {
            match self.result(run.id).await? {
                Outcome::Failure(failure) if failure.message == "a bug" => {
                    let repair = |client, id| async move { Some(repair(client, id).await) };
                    self.api.request(&run.id, repair).await;
                    abide_clock::sleep(self.api.random.millis(1..100)).await;
                }
                outcome => return returns(outcome, token),
            }
        }
    }
}

/// Tries once. `None` if there is no plan, or a restart was refused.
async fn repair(client: PartitionClient, id: InvocationId) -> Option<()> {
    let planner = Planner::new(&client, &|_| true, true);
    let mut restarts = Vec::from_iter(planner.tree(planner.read(id).await.ok()??).await.ok()?);
    restarts.sort_by_key(|(_, restart)| restart.level);
    for (id, Restart { options, .. }) in restarts {
        client.restart_as_new(id, options).await.ok().filter(|(_, outcome)| *outcome == RestartOutcome::Done)?;
    }
    Some(())
}
