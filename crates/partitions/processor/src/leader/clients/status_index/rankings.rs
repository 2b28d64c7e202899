//! The completed invocations of each service that have changed last, have failed last, or have taken longest, and the
//! resting ones that have changed last.
//!
//! These lists only name [candidates](abide_partition_client::ranking), so a purge need not update them. Start at
//! [`Rankings::add`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::random::HashMap;
use abide_partition_client::ranking::{Candidate, Candidates, Ranking, RankingRequest};
use abide_state_machine::proto::Status;
use abide_state_machine::{Ended, Resting, STATUSES};
use abide_types::{InvocationId, Timestamp};

/// The rankings that have only completed invocations.
const RANKINGS: [Ranking; 5] =
    [Ranking::LastChanged, Ranking::LastFailed, Ranking::NewestFailed, Ranking::Longest, Ranking::Slowest];
/// How many invocations a list remembers. A list of the web UI has 500, and all of them can be in one partition.
const RANKED_MAX: usize = 512;
/// The end of the retention of an invocation that has not completed.
const NEVER: Timestamp = Timestamp(u64::MAX);
/// How long expired invocations can keep others out of a list.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// The rankings, by service.
#[derive(Default)]
pub(super) struct Rankings(HashMap<String, Lists>);

#[derive(Default)]
struct Lists {
    /// One for each of [`RANKINGS`].
    highest: [Highest; RANKINGS.len()],
    /// The resting invocations by their last modification.
    resting: Highest,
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

    /// Ranks a resting invocation again. `None` means that it does not rest.
    pub(super) fn change_resting(&mut self, id: InvocationId, from: Option<&Resting>, to: Option<&Resting>) {
        let Some(Resting { destination, .. }) = to.or(from) else {
            return;
        };
        let list = &mut self.0.entry(destination.handler.service.clone()).or_default().resting;
        let candidate = |resting: &Resting| Candidate { rank: resting.modified_at.0, id };
        if let Some(from) = from {
            list.listed.remove(&candidate(from));
        }
        if let Some(to) = to {
            list.add(candidate(to), NEVER);
        }
    }

    /// The candidates that have not expired by `time`, up to the limit for each service.
    pub(super) fn candidates(&self, request: &RankingRequest, time: Timestamp) -> Candidates {
        let has_resting = STATUSES.into_iter().any(|status| Resting::includes(status) && request.has_status(status));
        let (of_completed, wants_resting) = match request.ranking {
            Ranking::LastModified => (Ranking::LastChanged, has_resting),
            ranking => (ranking, false),
        };
        let position = RANKINGS.iter().position(|ranking| *ranking == of_completed);
        let position = position.filter(|_| request.has_status(Status::Completed));
        let mut all = Candidates::default();
        let services = self.0.iter().filter(|(name, _)| request.services.is_empty() || request.services.contains(name));
        for (_, lists) in services {
            let completed = position.map(|position| &lists.highest[position]);
            for list in completed.into_iter().chain(wants_resting.then_some(&lists.resting)) {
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
