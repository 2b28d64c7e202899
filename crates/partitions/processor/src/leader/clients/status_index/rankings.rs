//! The completed invocations of each service that have changed last, have failed last, or have taken longest.
//!
//! These lists only name [candidates](abide_partition_client::ranking), so a purge need not update them. Start at
//! [`Rankings::add`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::random::HashMap;
use abide_partition_client::ranking::{Candidate, Candidates, Ranking, RankingRequest};
use abide_state_machine::Ended;
use abide_types::Timestamp;

/// The rankings that have only completed invocations.
const RANKINGS: [Ranking; 4] = [Ranking::LastChanged, Ranking::LastFailed, Ranking::Longest, Ranking::Slowest];
/// How many invocations a list remembers.
const RANKED_MAX: usize = 200;
/// How long expired invocations can keep others out of a list.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// The rankings of completed invocations, by service.
#[derive(Default)]
pub(super) struct Rankings(HashMap<String, Lists>);

#[derive(Default)]
struct Lists {
    /// One for each of [`RANKINGS`].
    highest: [Highest; RANKINGS.len()],
    pruned_at: Timestamp,
}

/// The highest ranks of one order.
#[derive(Default)]
struct Highest {
    /// With the end of their retention.
    listed: BTreeMap<Candidate, Timestamp>,
    /// The highest rank that was left out, by the end of the retention. A bound thus ends with its invocations.
    forgotten: BTreeMap<Timestamp, u64>,
}

impl Rankings {
    /// Ranks an invocation. It may have been ranked before. `time` is that by which retentions end.
    pub(super) fn add(&mut self, mut ended: Ended, time: Timestamp) {
        let lists = self.0.entry(std::mem::take(&mut ended.service)).or_default();
        if lists.pruned_at.plus(PRUNE_INTERVAL) <= time {
            lists.pruned_at = time;
            lists.highest.iter_mut().for_each(|list| list.prune(time));
        }
        for (ranking, list) in RANKINGS.into_iter().zip(&mut lists.highest) {
            if let Some(rank) = ranking.of_completed(&ended) {
                list.add(Candidate { rank, id: ended.id }, ended.counted_until);
            }
        }
    }

    /// The candidates that have not expired by `time`, up to the limit for each service.
    pub(super) fn candidates(&self, request: &RankingRequest, time: Timestamp) -> Candidates {
        let mut all = Candidates::default();
        let services = self.0.iter().filter(|(name, _)| request.services.is_empty() || request.services.contains(name));
        for (ranking, list) in services.flat_map(|(_, lists)| RANKINGS.into_iter().zip(&lists.highest)) {
            if ranking == request.ranking {
                all.add(list.candidates(request, time));
            }
        }
        all
    }
}

impl Highest {
    fn add(&mut self, candidate: Candidate, until: Timestamp) {
        let is_full = self.listed.len() == RANKED_MAX;
        if is_full && self.listed.first_key_value().is_some_and(|(lowest, _)| candidate < *lowest) {
            return self.forget(candidate, until);
        }
        let known = self.listed.entry(candidate).or_default();
        *known = until.max(*known);
        if self.listed.len() > RANKED_MAX
            && let Some((lowest, until)) = self.listed.pop_first()
        {
            self.forget(lowest, until);
        }
    }

    fn forget(&mut self, candidate: Candidate, until: Timestamp) {
        let bound = self.forgotten.entry(until).or_default();
        *bound = candidate.rank.max(*bound);
    }

    fn prune(&mut self, time: Timestamp) {
        self.listed.retain(|_, until| *until > time);
        self.forgotten = self.forgotten.split_off(&time);
    }

    fn candidates(&self, request: &RankingRequest, time: Timestamp) -> Candidates {
        let retained = self.listed.iter().rev().filter(|(_, until)| **until > time);
        let wanted = retained.map(|(candidate, _)| *candidate).filter(|candidate| request.has_rank(candidate.rank));
        let forgotten = self.forgotten.iter().filter(|(until, _)| **until > time);
        Candidates {
            // The additional one becomes the bound when the list is cut.
            listed: wanted.take(request.limit.saturating_add(1)).collect(),
            bound: forgotten.map(|(_, rank)| *rank).max(),
            rows_of_scan: 0,
        }
    }
}
