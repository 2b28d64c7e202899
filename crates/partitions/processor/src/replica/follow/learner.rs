//! Tells a learner how much of the log it has to apply before it may vote.
//!
//! A learner is in no segment, so no leader sends it records or the commit position. It reads the records from the log
//! servers of the voters, and asks them regularly where the committed records end. Start at [`Learner::watch_voters`].

use std::convert::Infallible;
use std::time::Duration;

use abide_clock::Instant;
use abide_log::Record;
use abide_types::{Lsn, NodeId, PartitionId};
use futures::future::join_all;
use parking_lot::Mutex;

use crate::node::context::Context;
use crate::replica::assignment::Assignment;
use crate::reporting::status::LearnerTarget;

/// The pause between two questions to the voters.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a voter may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How often the position that a learner must reach advances. The learner must have applied the records that were
/// committed between one and two such intervals ago.
const LAG_MAX: Duration = Duration::from_secs(1);

/// What a learner knows about the log in one epoch.
#[derive(Default)]
pub(super) struct Learner(Mutex<Option<Commits>>);

/// The commit positions that the voters have reported.
#[derive(Debug, Clone, Copy)]
struct Commits {
    /// The first reported position. Records below it count as part of the initial copy, and later ones as new.
    first: Lsn,
    /// The highest reported position, and the voter that reported the most records in the last round.
    latest: (Lsn, NodeId),
    /// The position that the learner must reach now.
    required: Lsn,
    /// The position that becomes `required` next, and when it was reported.
    upcoming: (Lsn, Instant),
}

impl Learner {
    /// Keeps the [`LearnerTarget`] in the status of the partition up to date.
    pub(super) async fn watch_voters(
        &self,
        context: &Context,
        partition: PartitionId,
        assignment: &Assignment,
    ) -> Infallible {
        let report = |target| context.statuses.report(partition, |status| status.learner = Some(target));
        report(LearnerTarget::default());
        loop {
            let answer = ask(context, partition, assignment).await;
            report(self.on_answer(answer, abide_clock::now()));
            abide_clock::sleep(ASK_INTERVAL).await;
        }
    }

    /// The voter from which to read: the one that knows the most committed records. `None` before the first answer.
    pub(super) fn source(&self) -> Option<NodeId> {
        self.0.lock().map(|commits| commits.latest.1)
    }

    /// Whether the records were committed after the learner began. The bandwidth limit for copies does not apply to
    /// such records. Otherwise a learner would never catch up with a partition that writes faster than that limit.
    pub(super) fn are_new(&self, records: &[Record]) -> bool {
        let known = self.0.lock().zip(records.first());
        known.is_some_and(|(commits, record)| commits.first <= record.lsn())
    }

    fn on_answer(&self, answer: Option<(Lsn, NodeId)>, now: Instant) -> LearnerTarget {
        let mut commits = self.0.lock();
        let Some(latest) = answer else {
            return LearnerTarget { committed: commits.map_or(Lsn::ZERO, |commits| commits.latest.0), required: None };
        };
        let commits =
            commits.get_or_insert(Commits { first: latest.0, latest, required: latest.0, upcoming: (latest.0, now) });
        commits.latest = (commits.latest.0.max(latest.0), latest.1);
        let (upcoming, since) = commits.upcoming;
        if since + LAG_MAX <= now {
            // After a gap in the answers, `upcoming` is too old to show that the learner keeps up.
            let is_recent = now < since + LAG_MAX * 2 + ANSWER_WITHIN;
            commits.required = if is_recent { upcoming } else { commits.latest.0 };
            commits.upcoming = (commits.latest.0, now);
        }
        LearnerTarget { committed: commits.latest.0, required: Some(commits.required) }
    }
}

/// Asks all voters for the commit position in the segment of the current epoch. Returns the highest one and its voter,
/// or `None` if no voter reports that segment. In a tie, the leader is preferred, because its log server learns of each
/// commit first.
async fn ask(context: &Context, partition: PartitionId, assignment: &Assignment) -> Option<(Lsn, NodeId)> {
    let answers = assignment.replicas.iter().map(|node| async move {
        let reply = context.log.tail(*node, partition, ANSWER_WITHIN).await;
        let mut segments = reply.ok()?.segments.into_iter();
        let open = segments.find(|segment| segment.epoch == assignment.epoch)?;
        Some((open.committed, *node))
    });
    let leader = assignment.leader.map(|leader| leader.node);
    let answers = join_all(answers).await.into_iter().flatten();
    answers.max_by_key(|(committed, node)| (*committed, Some(*node) == leader))
}

#[cfg(test)]
mod tests {
    use abide_types::Epoch;

    use super::*;
    use crate::test_node::{OWN, PARTITION, TestNode};

    /// The last record that a learner must have applied after each answer, given as milliseconds and a commit position.
    fn needed(answers: &[(u64, Option<u64>)]) -> Vec<Option<u64>> {
        let learner = Learner::default();
        let start = abide_clock::now();
        let needed = |(millis, committed): &(u64, Option<u64>)| {
            let answer = committed.map(|committed| (Lsn(committed), NodeId(1)));
            let target = learner.on_answer(answer, start + Duration::from_millis(*millis));
            (0..10_000).find(|applied| target.is_reached(Lsn(*applied)))
        };
        answers.iter().map(needed).collect()
    }

    #[test]
    fn a_learner_must_apply_all_but_the_most_recent_records_however_few_are_left() {
        let answers = [(0, 31), (500, 35), (1000, 41), (1500, 45), (2000, 51)];
        let answers = answers.map(|(millis, committed)| (millis, Some(committed)));
        assert_eq!(needed(&answers), [30, 30, 30, 30, 40].map(Some));
    }

    #[test]
    fn a_learner_of_a_busy_partition_may_lack_only_a_few_records() {
        let answers = [(0, Some(31)), (200, Some(5001))];
        assert_eq!(needed(&answers), [30, 4800].map(Some));
    }

    #[test]
    fn a_learner_that_no_voter_answers_has_not_caught_up() {
        let answers = [(0, None), (200, Some(11)), (400, None), (9000, Some(21))];
        assert_eq!(needed(&answers), [None, Some(10), None, Some(20)]);
    }

    #[test]
    fn the_answer_of_a_slow_voter_does_not_lower_the_target() {
        let answers = [(0, Some(31)), (200, Some(5001)), (400, Some(41))];
        assert_eq!(needed(&answers), [30, 4800, 4800].map(Some));
    }

    #[tokio::test]
    async fn only_the_segment_of_the_current_epoch_sets_the_target() {
        let voter = TestNode::new();
        let assignment = Assignment { epoch: Epoch(2), leader: None, replicas: vec![OWN], write_quorum: 1 };
        voter.log.store(Epoch(1), 1..10, Lsn(10));
        assert_eq!(ask(&voter.context, PARTITION, &assignment).await, None);
        voter.log.store(Epoch(2), 10..30, Lsn(20));
        assert_eq!(ask(&voter.context, PARTITION, &assignment).await, Some((Lsn(20), OWN)));
    }
}
