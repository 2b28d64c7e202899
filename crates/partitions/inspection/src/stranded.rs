//! Counts the *stranded* invocations, which remain on a deployment after its rollback. Start at [`stranded`].
//!
//! Such invocations can look healthy, for example while they sleep, and then fail when they continue on the broken
//! code.

use std::collections::{BTreeMap, BTreeSet};

use abide_partition_client::PartitionClient;
use abide_partition_client::scan::ScanError;
use abide_partition_client::troubles::TroubleSum;
use abide_state_machine::proto::Status;
use abide_types::{DeploymentId, Timestamp};

use crate::dependents::for_each_invocation;
use crate::incidents::incident_of;

/// The stranded invocations by service, handler and deployment.
pub type Stranded = BTreeMap<(String, String, DeploymentId), TroubleSum>;

/// Counts the unfinished invocations of the `withdrawn` pairs of a deployment and a service. Stuck invocations are left
/// out, because they belong to an incident already. This reads the invocations of all partitions.
pub async fn stranded(
    client: &PartitionClient,
    withdrawn: &BTreeSet<(DeploymentId, String)>,
) -> Result<Stranded, ScanError> {
    let mut found = Stranded::new();
    let services: BTreeSet<_> = withdrawn.iter().map(|(_, name)| name.clone()).collect();
    if services.is_empty() {
        return Ok(found);
    }
    let statuses = vec![Status::Invoked, Status::Suspended];
    for_each_invocation(client, Vec::from_iter(services), statuses, |stored| {
        // An invocation that is not pinned is stranded only while its attempt runs, because its next attempt goes to
        // the current deployment.
        let running_at = stored.attempt.deployment.filter(|_| stored.attempt.in_flight);
        let target = &stored.info.target;
        if let Some(id) = stored.info.deployment.or(running_at)
            && withdrawn.contains(&(id, target.service.clone()))
            && incident_of(&stored).is_none()
        {
            let since = Timestamp(stored.row.running_at);
            let one = TroubleSum { count: 1, since, latest: since, message: None, example: None };
            let known = found.entry((target.service.clone(), target.handler.clone(), id));
            known.and_modify(|trouble_sum| trouble_sum.add(&one)).or_insert(one);
        }
    })
    .await?;
    Ok(found)
}
