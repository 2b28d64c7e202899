//! Starts of attempts that the keeper grants: requests of the leaders that need them, and the answers.
//!
//! A lost message does no harm. Leaders repeat their requests, and granted starts that are not used expire. Start at [`ask`].

use std::time::Duration;

use abide_clock::Instant;
use abide_partition_client::millis;
use abide_rpc::proto::partition as wire;
use abide_scheduler::keeper::{Keeper, LEASES, LeaseControl, Leases, Need};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{Epoch, Feature, PartitionId};

use crate::leader::announcement::propose_announcement;
use crate::leader::deadlines::Deadline;
use crate::leader::proposals::Callback;
use crate::leader::state::LeaderState;

/// The partition whose leader is the keeper.
pub(crate) const KEEPER: PartitionId = PartitionId(0);
/// When to report again to a keeper that has not received the new rules or epoch yet.
const METADATA_WITHIN: Duration = Duration::from_millis(20);
/// When a request counts as lost, in addition to two round trips.
const LOST_AFTER: Duration = Duration::from_millis(200);

/// When [`ask`] has something to send.
pub(crate) fn next_request(state: &LeaderState<'_>, now: Instant) -> Option<Instant> {
    if state.attempts.scheduler.wants_to_ask() {
        return Some(now);
    }
    next_report(state)
}

/// When this leader has to report all running attempts, if there are limits on the concurrency of services. Otherwise a report
/// is not due.
fn next_report(state: &LeaderState<'_>) -> Option<Instant> {
    let is_needed = state.attempts.scheduler.has_shared_concurrency();
    state.requests.report_at.filter(|_| is_needed)
}

/// Reports all running attempts to a new keeper.
pub(crate) fn on_keeper(state: &mut LeaderState<'_>, epoch: Epoch) {
    if state.requests.keeper < epoch {
        state.requests.keeper = epoch;
        state.deadlines.touch(Deadline::Keeper);
        state.requests.report_at = Some(abide_clock::now());
    }
}

/// Reports all running attempts under new rules.
pub(crate) fn on_rules(state: &mut LeaderState<'_>) {
    state.deadlines.touch(Deadline::Keeper);
    state.requests.report_at = Some(abide_clock::now());
}

/// Asks the keeper for starts if invocations wait for them, and tells it which attempts run.
pub(crate) fn ask(state: &mut LeaderState<'_>) {
    let is_due = |at: Instant| at <= abide_clock::now();
    let complete = next_report(state).is_some_and(is_due);
    if !complete && !state.attempts.scheduler.wants_to_ask() {
        return;
    }
    let now = abide_clock::now();
    let lost_at = now + LOST_AFTER + 2 * round_trip_to_keeper(state);
    let requests = &mut state.requests;
    requests.last += 1;
    if complete {
        requests.report_at = Some(lost_at);
        requests.report = requests.last;
    }
    let asked = (state.attempts.scheduler).ask_keeper(requests.last, complete, now, lost_at);
    let subjects = (asked.into_iter()).map(|(subject, wanted, running)| wire::WantedStarts {
        subject,
        wanted,
        running,
    });
    let ask = wire::AskForStarts {
        from: state.partition.0.into(),
        number: requests.last,
        subjects: subjects.collect(),
        complete,
        keeper: requests.heard,
        rules: state.attempts.scheduler.book().version(),
    };
    (state.context).post(KEEPER, wire::post::Kind::AskForStarts(ask));
}

fn round_trip_to_keeper(state: &LeaderState<'_>) -> Duration {
    let view = state.context.views.borrow();
    let keeper = (view.partition_table.partitions.get(&KEEPER)).and_then(|entry| entry.leader);
    keeper.map_or(Duration::ZERO, |keeper| {
        state.context.fabric.round_trip(keeper.node)
    })
}

/// Makes this leader the keeper. Its first record was appended at `appended`, and former keepers have `stored` their leases.
pub(crate) fn become_keeper(state: &mut LeaderState<'_>, stored: Leases, appended: Instant) {
    let now = abide_clock::now();
    let keeper = Keeper::new(stored, appended, now);
    state.keeper = Some((keeper, LeaseControl::new(stored, now)));
}

/// Fits the leases of the keeper to the network and the disks.
fn adapt_leases(state: &mut LeaderState<'_>, now: Instant) {
    // An older successor would not wait for longer leases.
    let can_store = Feature::KeeperLeases.is_in(state.version);
    let Some((keeper, leases)) = state.keeper.as_mut().filter(|_| can_store) else {
        return;
    };
    let to_store = leases.adapt(state.context.fabric.longest_round_trip(), now);
    keeper.set_leases(leases.used(), now);
    if let Some(leases) = to_store {
        propose_announcement(state, Some(leases.into()));
    }
}

/// Answers a leader that asks this one for starts.
pub(crate) fn answer(state: &mut LeaderState<'_>, ask: wire::AskForStarts) {
    let now = abide_clock::now();
    adapt_leases(state, now);
    let (context, epoch) = (state.context, state.epoch.0);
    let book = state.attempts.scheduler.book();
    let Some((keeper, leases)) = &mut state.keeper else {
        return;
    };
    let Ok(from) = u16::try_from(ask.from).map(PartitionId) else {
        return;
    };
    if !keeper.hear(from, ask.number) {
        return;
    }
    if ask.complete {
        // What it reports under rules that this node does not know yet is ignored.
        let rules = ask.rules.min(book.version());
        keeper.hear_all(from, rules, ask.keeper == epoch);
    }
    let reported = {
        let view = context.views.borrow();
        let partitions = view.partition_table.partitions.iter();
        let led = partitions.filter(|(_, entry)| entry.leader.is_some());
        keeper.reported(led.map(|(partition, _)| *partition))
    };
    let mut subjects = Vec::with_capacity(ask.subjects.len());
    for asked in ask.subjects {
        let Some((_, rule)) = book.rule(&asked.subject) else {
            continue;
        };
        let need = Need {
            from,
            wanted: asked.wanted,
            running: asked.running,
        };
        let knows_all = reported.is_some_and(|version| rule.version <= version);
        let (grant, next) = keeper.answer(&asked.subject, &rule.limits, need, knows_all, now);
        for partition in next {
            let told = wire::GrantStarts {
                to: partition.0.into(),
                subjects: vec![granted(asked.subject.clone(), 0, Duration::ZERO)],
                ..Default::default()
            };
            context.post(partition, wire::post::Kind::GrantStarts(told));
        }
        subjects.push(granted(asked.subject, grant.starts, grant.ask_again));
    }
    let wait = keeper.former_starts(now);
    let report_again = match ask.keeper == epoch {
        true => (book.version() < ask.rules).then_some(METADATA_WITHIN),
        // The first report that is sent after this answer counts. Rounded up: the last fraction of a millisecond would
        // otherwise pass with reports and answers.
        false => Some(wait + Duration::from_nanos(999_999)),
    };
    let answer = wire::GrantStarts {
        to: ask.from,
        number: ask.number,
        subjects,
        keeper: if wait.is_zero() { epoch } else { 0 },
        report_again_ms: report_again.filter(|_| ask.complete).map(millis),
        lease_ms: Some(millis(leases.used().start)),
    };
    context.post(from, wire::post::Kind::GrantStarts(answer));
    // If the queue is full, records follow anyway.
    if state.proposals.has_room() && keeper.needs_record(now) {
        // An empty purge changes nothing. It only has to be committed.
        let command = Kind::Purge(state::Purge::default());
        state.proposals.propose(command, Callback::None);
    }
}

fn granted(subject: String, starts: u32, ask_again: Duration) -> wire::GrantedStarts {
    wire::GrantedStarts {
        subject,
        starts,
        ask_again_ms: millis(ask_again),
    }
}

/// Uses the starts that the keeper has granted.
pub(crate) fn accept(state: &mut LeaderState<'_>, answer: &wire::GrantStarts) {
    state.deadlines.touch(Deadline::Attempts);
    state.deadlines.touch(Deadline::Keeper);
    let now = abide_clock::now();
    let scheduler = &mut state.attempts.scheduler;
    if answer.number == 0 {
        for granted in &answer.subjects {
            scheduler.ask_now(&granted.subject, now);
        }
        return;
    }
    let lease = answer.lease_ms.map_or(LEASES.start, Duration::from_millis);
    for granted in &answer.subjects {
        let ask_again = Duration::from_millis(granted.ask_again_ms);
        let granted = (granted.subject.as_str(), granted.starts);
        scheduler.grant(answer.number, granted, (lease, ask_again), now);
    }
    let requests = &mut state.requests;
    if answer.keeper > 0 {
        requests.heard = answer.keeper;
    }
    if answer.number == requests.report {
        // A keeper that does not know of its successor yet has received the report, and the successor would wait for it forever.
        let is_former = answer.keeper < requests.keeper.0;
        let again = answer.report_again_ms.map(Duration::from_millis);
        let again = again.or(is_former.then_some(METADATA_WITHIN));
        requests.report_at = again.map(|again| now + again);
    }
}
