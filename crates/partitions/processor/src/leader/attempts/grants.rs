//! The messages with which leaders ask the keeper for starts of attempts, and the keeper's answers.
//!
//! The keeper counts the limits that span partitions. Under a limit on concurrency, it must know all running attempts.
//! Each leader therefore sends a complete *report* when it begins, and when the keeper or the rules change.
//!
//! A lost message does no harm. Leaders repeat their requests, and granted starts that are not used expire. Start at
//! [`Grants::ask`].

use std::time::Duration;

use abide_clock::Instant;
use abide_metadata::View;
use abide_partition_client::millis;
use abide_rpc::proto::partition as wire;
use abide_scheduler::keeper::{Grant, Keeper, LeaseControl, Leases, LimitedSubject, Need, Standing};
use abide_scheduler::{Claim, Scheduler};
use abide_state_machine::proto::command::Kind;
use abide_types::{Epoch, PartitionId};

use crate::leader::deadlines::{Deadline, Deadlines};
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;

/// The partition whose leader is the keeper.
pub(crate) const KEEPER: PartitionId = PartitionId(0);
/// The delay before a leader reports again to a keeper that has not yet received the new rules or the new epoch.
const METADATA_WITHIN: Duration = Duration::from_millis(20);
/// A request counts as lost if it has no answer after this time plus two round trips.
const LOST_AFTER: Duration = Duration::from_millis(200);

/// The leader's state as a client of the keeper and, in partition 0, as the keeper itself.
pub(crate) struct Grants {
    /// Set if this leader is the keeper.
    pub(crate) keeper: Option<(Keeper, LeaseControl)>,
    reported: Reported,
    requests: Requests,
}

/// Caches the result of [`Keeper::reported`], which looks at all partitions. Holds the version of the metadata for
/// which the result is valid, and then the result.
#[derive(Default)]
struct Reported(Option<(u64, Option<u64>)>);

/// The requests of a leader to the keeper.
#[derive(Debug)]
struct Requests {
    /// The number of the last request. Its upper half is the epoch, so it exceeds the numbers of former leaders.
    last: u64,
    /// The number of the last request that reported all running attempts.
    report: u64,
    /// When the next complete report is due, or `None` if the keeper has accepted the last one.
    report_at: Option<Instant>,
    /// The epoch of the keeper, according to the metadata.
    keeper: Epoch,
    /// The last epoch that a keeper has sent in `GrantStarts.keeper`. Requests repeat it, to prove that they were sent
    /// after the starts of former keepers had expired.
    heard: u64,
}

impl Grants {
    pub(crate) fn new(epoch: Epoch) -> Self {
        let requests = Requests {
            last: epoch.0 << 32,
            report: 0,
            report_at: Some(abide_clock::now()),
            keeper: Epoch(0),
            heard: 0,
        };
        Self { keeper: None, reported: Reported::default(), requests }
    }

    /// Returns when [`Self::ask`] next has something to send, or `None` if nothing is pending.
    pub(crate) fn next_request(&self, scheduler: &Scheduler, now: Instant) -> Option<Instant> {
        if scheduler.wants_to_ask() {
            return Some(now);
        }
        self.next_report(scheduler)
    }

    /// Returns when this leader has to report all running attempts. `None` if no report is pending, or if no limit on
    /// concurrency spans partitions.
    fn next_report(&self, scheduler: &Scheduler) -> Option<Instant> {
        let is_needed = scheduler.has_shared_concurrency();
        self.requests.report_at.filter(|_| is_needed)
    }

    /// Notes the keeper's epoch from the partition table. If the keeper is new, schedules a report of all running
    /// attempts.
    pub(crate) fn on_keeper(&mut self, epoch: Epoch, deadlines: &mut Deadlines) {
        if self.requests.keeper < epoch {
            self.requests.keeper = epoch;
            self.report_all(deadlines);
        }
    }

    /// Schedules an immediate report of all running attempts, which a new keeper or new rules require.
    pub(crate) fn report_all(&mut self, deadlines: &mut Deadlines) {
        deadlines.touch(Deadline::Keeper);
        self.requests.report_at = Some(abide_clock::now());
    }

    /// Asks the keeper for starts if invocations wait for them, and tells it which attempts run.
    pub(crate) fn ask(&mut self, partition: &Partition<'_>, scheduler: &mut Scheduler) {
        let is_due = |at: Instant| at <= abide_clock::now();
        let complete = self.next_report(scheduler).is_some_and(is_due);
        if !complete && !scheduler.wants_to_ask() {
            return;
        }
        let now = abide_clock::now();
        let lost_at = now + LOST_AFTER + 2 * round_trip_to_keeper(partition);
        let requests = &mut self.requests;
        requests.last += 1;
        if complete {
            requests.report_at = Some(lost_at);
            requests.report = requests.last;
        }
        let asked = scheduler.ask_keeper((partition.id, requests.last), complete, now, lost_at);
        let subjects = asked.into_iter().map(|(subject, need)| wire::WantedStarts {
            subject,
            wanted: need.wanted,
            running: need.running,
            standing: need.standing.map(standing_to_wire),
            party: need.claim.party,
            head_start_ms: millis(need.claim.head_start),
            waited_ms: millis(need.claim.waited),
        });
        let ask = wire::AskForStarts {
            from: partition.id.0.into(),
            number: requests.last,
            subjects: subjects.collect(),
            complete,
            keeper: requests.heard,
            rules: scheduler.book().version(),
        };
        partition.context.post(KEEPER, wire::post::Kind::AskForStarts(ask));
    }

    /// Makes this leader the keeper. `stored` has the lengths of the leases that former keepers wrote to the log.
    /// `appended` is the time at which this leader appended its first record.
    pub(crate) fn become_keeper(&mut self, stored: Leases, appended: Instant) {
        let now = abide_clock::now();
        let keeper = Keeper::new(stored, appended, now);
        self.keeper = Some((keeper, LeaseControl::new(stored, now)));
        self.reported = Reported::default();
    }

    /// Adapts the lengths of the keeper's leases to the current round trips and commit times. Proposes to store new
    /// lengths in the log, so that a successor waits long enough.
    fn adapt_leases(&mut self, partition: &mut Partition<'_>, now: Instant) {
        let Some((keeper, leases)) = &mut self.keeper else {
            return;
        };
        let to_store = leases.adapt(partition.context.fabric.longest_round_trip(), now);
        keeper.set_leases(leases.used(), now);
        if let Some(leases) = to_store {
            partition.announce(Some(leases.into()));
        }
    }

    /// Answers another leader's request for starts. Ignores the request if it is outdated or this leader is not the
    /// keeper.
    pub(crate) fn answer(&mut self, partition: &mut Partition<'_>, scheduler: &Scheduler, ask: wire::AskForStarts) {
        let book = scheduler.book();
        let now = abide_clock::now();
        self.adapt_leases(partition, now);
        let context = partition.context;
        let epoch = partition.epoch.0;
        let Some((keeper, leases)) = &mut self.keeper else {
            return;
        };
        let Ok(from) = u16::try_from(ask.from).map(PartitionId) else {
            return;
        };
        if !keeper.hear(from, ask.number) {
            return;
        }
        if ask.complete {
            // The keeper ignores attempts under rules that it does not know yet. The report therefore counts only for
            // the older of the two versions.
            let rules = ask.rules.min(book.version());
            keeper.hear_all(from, rules, ask.keeper == epoch);
            self.reported = Reported::default();
        }
        let reported = self.reported.get(keeper, &context.views.borrow());
        let mut subjects = Vec::with_capacity(ask.subjects.len());
        for asked in ask.subjects {
            let Some((pattern, rule)) = book.limiting_rule(&asked.subject) else {
                continue;
            };
            // Give no standing grant if the two sides have different rules. The asking leader would use it under limits
            // for which it was not made.
            let standing = asked.standing.filter(|_| ask.rules == book.version());
            let need = Need {
                from,
                wanted: asked.wanted,
                running: asked.running,
                claim: claim_of(&asked),
                standing: standing.map(standing_from_wire),
            };
            let knows_all = reported.is_some_and(|version| rule.version <= version);
            let subject =
                LimitedSubject { name: &asked.subject, limits: &rule.limits, origin: scheduler.rate_origin(pattern) };
            let (grant, next) = keeper.answer(subject, need, knows_all, now);
            for to in next {
                context.post(to, notice(to, &asked.subject, false));
            }
            for to in keeper.holders_to_tell(&asked.subject, &rule.limits, now) {
                context.post(to, notice(to, &asked.subject, true));
            }
            subjects.push(granted(asked.subject, grant));
        }
        let wait = keeper.former_starts(now);
        let report_again = if ask.keeper == epoch {
            (book.version() < ask.rules).then_some(METADATA_WITHIN)
        } else {
            // Only a report that is sent after the starts of former keepers have expired counts, so ask for another one
            // then. Round the wait up, or reports and answers would alternate throughout its last fraction of a
            // millisecond.
            Some(wait + Duration::from_nanos(999_999))
        };
        let answer = wire::GrantStarts {
            to: ask.from,
            number: ask.number,
            subjects,
            keeper: if wait.is_zero() { epoch } else { 0 },
            report_again_ms: report_again.filter(|_| ask.complete).map(millis),
            lease_ms: millis(leases.used().start),
        };
        context.post(from, wire::post::Kind::GrantStarts(answer));
        // The keeper may grant only shortly after a commit, so it proposes a no-op when it needs one. If the queue of
        // commands is full, records follow anyway.
        if partition.proposals.has_room() && keeper.needs_record(now) {
            let command = Kind::no_op();
            partition.proposals.propose(command, Callback::None);
        }
    }

    /// Passes the keeper's answer to the scheduler. A message with the number 0 answers no request, but is a
    /// [`notice`].
    pub(crate) fn accept(&mut self, scheduler: &mut Scheduler, answer: &wire::GrantStarts) {
        let now = abide_clock::now();
        if answer.number == 0 {
            for granted in &answer.subjects {
                if granted.is_needed {
                    scheduler.on_needed(&granted.subject, now)
                } else {
                    scheduler.ask_now(&granted.subject, now)
                }
            }
            return;
        }
        let lease = Duration::from_millis(answer.lease_ms);
        for granted in &answer.subjects {
            let grant = Grant {
                starts: granted.starts,
                ask_again: Duration::from_millis(granted.ask_again_ms),
                standing: granted.standing.map(standing_from_wire),
            };
            scheduler.grant(answer.number, (&granted.subject, grant), lease, now);
        }
        let requests = &mut self.requests;
        if answer.keeper > 0 {
            requests.heard = answer.keeper;
        }
        if answer.number == requests.report {
            // The report may have reached a former keeper that does not know of its successor yet. Send it again in
            // that case, or the successor would wait for it forever.
            let is_former = answer.keeper < requests.keeper.0;
            let again = answer.report_again_ms.map(Duration::from_millis);
            let again = again.or(is_former.then_some(METADATA_WITHIN));
            requests.report_at = again.map(|again| now + again);
        }
    }
}

impl Reported {
    fn get(&mut self, keeper: &Keeper, view: &View) -> Option<u64> {
        let partitions = view.partition_table.partitions.iter();
        let led = partitions.filter(|(_, entry)| entry.leader.is_some());
        let scan = || (view.version, keeper.reported(led.map(|(id, _)| *id)));
        self.0.take_if(|(version, _)| *version != view.version);
        self.0.get_or_insert_with(scan).1
    }
}

fn round_trip_to_keeper(partition: &Partition<'_>) -> Duration {
    let view = partition.context.views.borrow();
    let keeper = view.partition_table.partitions.get(&KEEPER).and_then(|entry| entry.leader);
    keeper.map_or(Duration::ZERO, |keeper| partition.context.fabric.round_trip(keeper.node))
}

/// The message that makes a leader ask for a subject at once, or with `is_needed` tells it that its places are needed.
fn notice(to: PartitionId, subject: &str, is_needed: bool) -> wire::post::Kind {
    let subject = wire::GrantedStarts { subject: subject.to_owned(), is_needed, ..Default::default() };
    wire::post::Kind::GrantStarts(wire::GrantStarts { to: to.0.into(), subjects: vec![subject], ..Default::default() })
}

fn granted(subject: String, grant: Grant) -> wire::GrantedStarts {
    wire::GrantedStarts {
        subject,
        starts: grant.starts,
        ask_again_ms: millis(grant.ask_again),
        standing: grant.standing.map(standing_to_wire),
        is_needed: false,
    }
}

fn claim_of(asked: &wire::WantedStarts) -> Claim {
    Claim {
        party: asked.party,
        head_start: Duration::from_millis(asked.head_start_ms),
        waited: Duration::from_millis(asked.waited_ms),
    }
}

fn standing_to_wire(Standing { starts, running }: Standing) -> wire::StandingGrant {
    wire::StandingGrant { starts, running }
}

fn standing_from_wire(wire::StandingGrant { starts, running }: wire::StandingGrant) -> Standing {
    Standing { starts, running }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::limits::ProcessorOptions;

    #[test]
    fn a_report_is_repeated_until_the_current_keeper_answers_it() {
        let limits = ProcessorOptions::default().scheduler;
        let mut scheduler = Scheduler::new(limits, 2, &Arc::default(), abide_clock::now());
        let mut grants = Grants::new(Epoch(1));
        grants.requests.keeper = Epoch(2);
        grants.requests.report = 7;
        for (keeper, is_repeated) in [(1, true), (2, false)] {
            grants.accept(&mut scheduler, &wire::GrantStarts { number: 7, keeper, ..Default::default() });
            assert_eq!(grants.requests.report_at.is_some(), is_repeated, "the keeper of epoch {keeper}");
        }
    }
}
