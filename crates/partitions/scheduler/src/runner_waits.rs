//! Lets lanes wait for a slot of a runner, which is a process that has connected to the cluster.
//!
//! The leader gives each invocation of such a deployment a subject that begins with [`crate::RUNNERS`], so these invocations
//! have lanes of their own. The gate of a subject is closed unless the leader has a slot for it, and each start closes
//! it again. Start at [`Scheduler::wanted_runners`].

use abide_clock::Instant;
use abide_types::InvocationId;

use crate::fair_queue::Party;
use crate::leader_queue::Claim;
use crate::scheduler::Scheduler;

/// The invocations of one lane that wait for a runner.
#[derive(Debug)]
pub struct WaitingForRunner<'a> {
    /// The subject of the runners.
    pub subject: &'a str,
    /// The number of invocations, including those on disk.
    pub count: u64,
    /// The invocation that has waited longest.
    pub first: InvocationId,
}

impl Scheduler {
    /// The subjects for which lanes wait, because the leader has no slot.
    pub fn wanted_runners(&self) -> impl Iterator<Item = &str> {
        self.runners.parked.keys().map(String::as_str)
    }

    /// Describes the parties that wait for the runners of a subject, in the order of their turns.
    pub fn runners_claims(&self, subject: &str, now: Instant) -> impl Iterator<Item = Claim> {
        self.runners.parked.get(subject).into_iter().flat_map(move |parked| parked.claims(now))
    }

    /// Notes that the leader has a slot for one start. Releases a lane of the `party` for which the slot was claimed, or
    /// else the lane whose turn it is.
    pub fn open_runners(&mut self, subject: &str, party: Option<u64>) {
        if let Some(turn) = self.runners.open(subject, party.map(Party), &mut self.ranks) {
            self.give_turn(turn);
        }
    }

    /// Notes that the leader has returned its slot.
    pub fn close_runners(&mut self, subject: &str) {
        self.runners.close(subject);
    }

    /// The lanes that wait for a runner.
    pub fn waiting_for_runners(&self) -> impl Iterator<Item = WaitingForRunner<'_>> {
        self.runners.parked.iter().flat_map(move |(subject, parked)| {
            parked.iter().filter_map(move |turn| {
                let lane = &self.lanes[turn.lane];
                let first = *lane.head.values().next()?;
                Some(WaitingForRunner { subject, count: lane.waiting(), first })
            })
        })
    }
}
