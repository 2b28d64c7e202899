//! Groups the invocations that are stuck or have failed by their handlers and causes.
//!
//! Each leader keeps counts in memory, so that the cost does not depend on the number of invocations. A search finds
//! the members of a group by its [`IncidentId`]. Start at [`incidents`].

use std::collections::BTreeMap;

use abide_partition_client::api::RouteError;
use abide_partition_client::summary::SummaryFilter;
use abide_partition_client::troubles::{IncidentId, Part, Signature, Trouble, TroubleKind, TroubleSum};
use abide_partition_client::{PartitionClient, Stored};
use abide_types::{DeploymentId, PartitionId};

/// The incidents of all partitions.
#[derive(Debug, Default)]
pub struct Incidents {
    /// The incidents by their signatures. Those of stuck invocations come first.
    pub found: BTreeMap<Signature, Incident>,
    /// Whether all leaders have answered and counted all their invocations.
    pub complete: bool,
}

/// The invocations with one [`Signature`].
#[derive(Debug)]
pub struct Incident {
    /// The count of all invocations of the incident.
    pub trouble_sum: TroubleSum,
    /// The numbers of invocations by what has happened to them.
    pub kinds: BTreeMap<TroubleKind, u64>,
    /// The numbers of invocations by deployment, as far as the deployment is known.
    pub deployments: BTreeMap<DeploymentId, u64>,
}

/// The incidents of all partitions that answer within a second.
///
/// # Errors
/// No partition answers.
pub async fn incidents(client: &PartitionClient) -> Result<Incidents, RouteError> {
    let filter = SummaryFilter { counts_troubles: true, ..SummaryFilter::default() };
    let partitions = (0..client.partition_count()).map(PartitionId);
    let asked = partitions.map(|partition| client.summarize(partition, filter.clone()));
    let answers = futures::future::join_all(asked).await;
    if let Some(Err(error)) = answers.first()
        && answers.iter().all(Result::is_err)
    {
        return Err(error.clone());
    }
    let mut incidents = Incidents { complete: true, ..Incidents::default() };
    for answer in answers {
        let troubles = answer.ok().and_then(|reply| reply.troubles).unwrap_or_default();
        incidents.complete &= troubles.complete;
        for (part, trouble_sum) in troubles.counts {
            incidents.add(part, &trouble_sum);
        }
    }
    Ok(incidents)
}

impl Incidents {
    /// Counts an invocation if it is stuck or has failed.
    pub fn count(&mut self, stored: &Stored) {
        if let Some(trouble) = trouble_of(stored) {
            self.add(Part::of(&trouble), &TroubleSum::of(&trouble));
        }
    }

    fn add(&mut self, part: Part, trouble_sum: &TroubleSum) {
        let known = self.found.entry(part.signature);
        let incident = known.and_modify(|incident| incident.trouble_sum.add(trouble_sum)).or_insert_with(|| Incident {
            trouble_sum: trouble_sum.clone(),
            kinds: BTreeMap::new(),
            deployments: BTreeMap::new(),
        });
        *incident.kinds.entry(part.kind).or_default() += trouble_sum.count;
        if let Some(deployment) = part.deployment {
            *incident.deployments.entry(deployment).or_default() += trouble_sum.count;
        }
    }
}

/// The incident to which an invocation belongs now.
pub fn incident_of(stored: &Stored) -> Option<IncidentId> {
    Part::of(&trouble_of(stored)?).signature.id()
}

fn trouble_of(Stored { row, attempt, .. }: &Stored) -> Option<Trouble> {
    match attempt.failure.as_ref().filter(|_| attempt.is_retried) {
        Some(failure) => Some(Trouble::retrying(row, failure, attempt.deployment)),
        None => Trouble::of(row),
    }
}
