//! Finds the first invocations of an order without reading all of them. Start at [`Ranked::next`].
//!
//! A client reads the rows of the [candidates](crate::ranking) of the leaders, applies its own conditions, and asks for
//! more until its last match is above the bound of all others.

use std::collections::HashSet;

use abide_types::{InvocationId, PartitionId};

use crate::PartitionClient;
use crate::ranking::{Candidates, RankingRequest};
use crate::summary::SummaryFilter;

/// Each round asks for this many times the candidates of the last one.
const GROWTH: usize = 4;
/// Reading one candidate costs about as much as scanning this many rows.
const ROWS_A_CANDIDATE: u64 = 8;
/// What a partition is asked for beyond twice its even share, because candidates are not spread evenly.
const SPARE_CANDIDATES: usize = 16;

/// Further candidates of all partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    /// Invocations that no earlier round has had.
    pub ids: Vec<InvocationId>,
    /// No invocation outside of this round and the earlier ones has a higher rank. `None` if there is no such invocation.
    pub bound: Option<u64>,
}

/// The candidates of all partitions, in rounds that grow.
pub struct Ranked {
    client: PartitionClient,
    /// Its limit is the number of candidates for the next round, from all partitions together.
    request: RankingRequest,
    returned: HashSet<InvocationId>,
}

impl Ranked {
    /// Begins with a few more candidates than the limit of `request`, because several can have the same rank.
    pub fn new(client: PartitionClient, request: RankingRequest) -> Self {
        let limit = request.limit.saturating_add(request.limit / 8).saturating_add(SPARE_CANDIDATES);
        Self { client, request: RankingRequest { limit, ..request }, returned: HashSet::new() }
    }

    /// Returns the next round. `None` if only a scan can find more: a leader does not answer or remembers no more, or
    /// the scan is cheaper.
    pub async fn next(&mut self) -> Option<Round> {
        let wanted = self.request.limit;
        self.request.limit = wanted.saturating_mul(GROWTH);
        let mut all = self.ask_all(wanted).await?;
        all.listed.retain(|candidate| Some(candidate.rank) >= all.bound);
        all.truncate(wanted);
        if all.listed.len() as u64 * ROWS_A_CANDIDATE > all.rows_of_scan {
            return None;
        }
        let ids = all.listed.iter().map(|candidate| candidate.id);
        let ids: Vec<_> = ids.filter(|id| self.returned.insert(*id)).collect();
        (!ids.is_empty() || all.bound.is_none()).then_some(Round { ids, bound: all.bound })
    }

    async fn ask_all(&self, wanted: usize) -> Option<Candidates> {
        let partitions = self.client.partition_count();
        let share = wanted / usize::from(partitions);
        let limit = share.saturating_mul(2).saturating_add(SPARE_CANDIDATES).min(wanted);
        let ranking = Some(RankingRequest { limit, ..self.request.clone() });
        let filter = SummaryFilter { ranking, ..SummaryFilter::default() };
        let asked = (0..partitions).map(|partition| self.client.summarize(PartitionId(partition), filter.clone()));
        let mut all = Candidates::default();
        for summary in futures::future::try_join_all(asked).await.ok()? {
            all.add(summary.candidates?);
        }
        Some(all)
    }
}
