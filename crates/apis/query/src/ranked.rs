//! Reads the first invocations of an order from the [rankings](abide_partition_client::ranking) of the leaders.
//!
//! The reader applies all conditions and grants to the candidates. It is done when no other invocation can have a key
//! that the [`Threshold`] admits. If the leaders run out of candidates before that, it scans the table. Start at
//! [`RankedScan::plan`].

use abide_partition_client::PartitionClient;
use abide_partition_client::ranked::Ranked;
use abide_partition_client::ranking::{Ranking, RankingRequest};
use abide_partition_client::scan::ScanRequest;
use abide_state_machine::STATUSES;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Status;
use abide_types::PartitionId;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, col, when};

use crate::first::{Best, First, Threshold};
use crate::requests::{Requests, requests_for};

/// A scan of all invocations for which a ranking has the first ones.
#[derive(Clone)]
pub(crate) struct RankedScan {
    request: RankingRequest,
    /// The request for rows, without its ranges.
    template: ScanRequest,
}

impl RankedScan {
    /// `None` if no ranking fits the order.
    pub(crate) fn plan(first: &First, filters: &[Expr], template: &ScanRequest) -> Option<Self> {
        let ranking = ranking_for(first, template.only_failures)?;
        let request = RankingRequest {
            ranking,
            services: template.services.clone(),
            statuses: template.statuses.clone(),
            rank_max: filters.iter().filter_map(|filter| rank_max(ranking, filter)).min(),
            limit: first.rows,
        };
        let has_candidates = ranking.has_unfinished() || template.has_status(Status::Completed);
        has_candidates.then(|| Self { request, template: template.clone() })
    }

    pub(crate) fn begin(&self, partitions: &PartitionClient) -> Rounds {
        let ranked = Ranked::new(partitions.clone(), self.request.clone());
        Rounds { scan: self.clone(), partitions: partitions.clone(), ranked, step: Step::Unranked }
    }
}

/// The ranking whose ranks are never behind the keys of this order.
fn ranking_for(first: &First, only_failures: bool) -> Option<Ranking> {
    let created = col("created_at");
    let completed = col("completed_at");
    let scheduled = col("scheduled_start_at");
    // The optimizer writes `coalesce` like this.
    let due = when(scheduled.clone().is_not_null(), scheduled.clone()).otherwise(created.clone()).ok()?;
    let is = |expr: Expr| first.key == expr;
    if !first.options.descending {
        let is_waiting_time = matches!(
            &first.key,
            Expr::ScalarFunction(call) if call.name() == "greatest" && call.args.contains(&created)
        );
        return (is(created) || is_waiting_time).then_some(Ranking::Oldest);
    }
    if is(completed.clone() - created.clone()) {
        Some(Ranking::Longest)
    } else if is(completed.clone() - due) {
        Some(Ranking::Slowest)
    } else if is(created) {
        Some(if only_failures { Ranking::NewestFailed } else { Ranking::Newest })
    } else if is(completed) {
        Some(if only_failures { Ranking::LastFailed } else { Ranking::LastChanged })
    } else if is(col("modified_at")) {
        Some(if only_failures { Ranking::LastFailed } else { Ranking::LastModified })
    } else {
        None
    }
}

/// The highest rank that a condition allows, if it continues a list after some time of creation.
fn rank_max(ranking: Ranking, filter: &Expr) -> Option<u64> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = filter else {
        return None;
    };
    let Expr::Literal(ScalarValue::TimestampMillisecond(Some(millis), _), _) = **right else {
        return None;
    };
    let millis = u64::try_from(millis).ok()?;
    match (ranking, left.try_as_col()?.name(), op) {
        (Ranking::Newest | Ranking::NewestFailed, "created_at", Operator::Lt | Operator::LtEq) => Some(millis),
        (Ranking::Oldest, "created_at", Operator::Gt | Operator::GtEq) => Some(!millis),
        _ => None,
    }
}

/// The requests of a ranked scan.
pub(crate) struct Rounds {
    scan: RankedScan,
    partitions: PartitionClient,
    ranked: Ranked,
    step: Step,
}

#[derive(Clone, Copy)]
enum Step {
    /// The unfinished invocations, if the ranking lacks them. They come first, so that one that completes meanwhile is
    /// among the candidates.
    Unranked,
    FirstCandidates,
    /// No invocation that remains to be read has a rank above this one.
    MoreCandidates {
        bound: u64,
    },
    Done,
}

impl Rounds {
    /// The next requests, after the rows of all earlier ones have passed `threshold`. `None` if no more are needed.
    pub(crate) async fn next(&mut self, threshold: &Threshold, best: &Best) -> Result<Option<Requests>> {
        let is_oldest = self.scan.request.ranking == Ranking::Oldest;
        Ok(match self.step {
            Step::Unranked => {
                self.step = Step::FirstCandidates;
                Some(self.unranked())
            }
            Step::FirstCandidates => Some(self.candidates().await),
            Step::MoreCandidates { bound }
                if threshold.admits_millis(if is_oldest { !bound } else { bound }, best)? =>
            {
                Some(self.candidates().await)
            }
            Step::MoreCandidates { .. } | Step::Done => None,
        })
    }

    fn unranked(&self) -> Requests {
        let template = &self.scan.template;
        let is_unranked = |status: &Status| *status != Status::Completed && template.has_status(*status);
        let statuses: Vec<_> = STATUSES.into_iter().filter(is_unranked).collect();
        if self.scan.request.ranking.has_unfinished() || statuses.is_empty() {
            return Requests::new();
        }
        self.all_rows(&ScanRequest { statuses, ..template.clone() })
    }

    async fn candidates(&mut self) -> Requests {
        let Some(round) = self.ranked.next().await else {
            self.step = Step::Done;
            return self.all_rows(&self.scan.template);
        };
        self.step = round.bound.map_or(Step::Done, |bound| Step::MoreCandidates { bound });
        let ranges = self.partitions.ranges_of(&round.ids);
        ranges.flat_map(|(partition, ranges)| requests_for(partition, &ranges, &self.scan.template)).collect()
    }

    fn all_rows(&self, template: &ScanRequest) -> Requests {
        let all = [keys::table_start(Table::Invocation)..keys::table_end(Table::Invocation)];
        let partitions = (0..self.partitions.partition_count()).map(PartitionId);
        partitions.flat_map(|partition| requests_for(partition, &all, template)).collect()
    }
}
