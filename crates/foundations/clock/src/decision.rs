//! Decides which time a node uses, from its own clock and those of the others.
//!
//! The clocks of other nodes are followed on the monotonic clock of this one. A jump of the own clock is therefore
//! known at its first reading, before it can delete anything. Start at [`Agreement::compare`] and [`Agreement::read`].

use std::sync::RwLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// How long nothing expires early after a jump that no other node confirms.
pub const POSTPONED_FOR: Duration = Duration::from_secs(3600);
/// A longer time between two runs of a node may be a jump.
const DOWNTIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// An older reading of another clock does not count.
const READING_AGE_MAX: Duration = Duration::from_secs(5);

/// The agreement of one process. Empty in programs that are not nodes.
pub type Slot = RwLock<Option<Agreement>>;

/// Another member of the cluster, whether or not it is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// Whether its roles include storing logs or metadata.
    pub stores_data: bool,
    /// The last reading of its clock.
    pub reading: Option<Reading>,
}

/// What another node has answered when it was asked for the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// The middle between the question and the answer.
    pub at: Instant,
    /// The time between them. The reading is exact to half of it.
    pub round_trip: Duration,
    /// Its own clock. `None` if its version does not tell.
    pub clock: Option<SystemTime>,
    /// The time that it has agreed on with a majority, now or earlier.
    pub agreed: Option<SystemTime>,
}

/// What is wrong with the clock of this node. Offsets are in milliseconds, and positive if it is ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockFault {
    /// It differs from the other nodes, whose time this node uses.
    Wrong {
        /// The distance to their time.
        offset_ms: i64,
    },
    /// It differs from another node, and no majority decides. Nothing expires.
    Disputed {
        /// The distance to that node.
        offset_ms: i64,
    },
    /// It has jumped, and no other node confirms it. Things expire by the earlier of both times.
    Jumped {
        /// The size of the jump.
        offset_ms: i64,
        /// Whether the node was not running, so that the time may really have passed.
        was_stopped: bool,
        /// When the new time applies to everything.
        left: Duration,
    },
}

/// A clock, as its distance from the monotonic one in microseconds. Constant while the clock does not jump.
type Line = i64;

/// Decides which time this node uses.
#[derive(Debug, Clone)]
pub struct Agreement {
    origin: Instant,
    /// Clocks within this distance agree.
    bound: i64,
    basis: Basis,
    /// The time when the node last ran.
    last_run: Option<Line>,
    jump: Option<Jump>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Basis {
    /// No other node has answered yet.
    Unknown,
    /// There is no other node.
    Alone(Line),
    /// A majority has confirmed this time.
    Agreed(Line),
    /// Too few nodes answer. `dispute` is the distance to one that disagrees.
    Guessed { line: Line, dispute: Option<i64> },
}

#[derive(Debug, Clone, Copy)]
struct Jump {
    from: Line,
    /// The earliest clock since then. Records may have its times.
    earliest: Line,
    /// The latest one. It may be the right time.
    latest: Line,
    until: Instant,
    was_stopped: bool,
}

/// The clock of a node, and how exactly it is known.
#[derive(Debug, Clone, Copy)]
struct Vote {
    line: Line,
    error: i64,
}

/// A member that counts toward the size of a majority.
#[derive(Debug, Clone, Copy)]
struct Voter {
    stores_data: bool,
    /// `None` if the member has not answered recently.
    vote: Option<Vote>,
}

/// The times of day of a node. They differ only while its clock is in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Times {
    /// For records and timers.
    pub current: SystemTime,
    /// For deletions. Never later than `current`.
    pub expiry: SystemTime,
    /// The start of the retention of what is written now. Never earlier than `current`.
    pub latest: SystemTime,
}

impl Times {
    /// The times of a node whose clock is not in doubt.
    pub fn certain(time: SystemTime) -> Self {
        Self { current: time, expiry: time, latest: time }
    }
}

impl Agreement {
    /// The state of a node that starts at `now`, when its clock shows `own`.
    pub fn new(bound: Duration, last_run: Option<SystemTime>, now: Instant, own: SystemTime) -> Self {
        let bound = micros(bound);
        let own = since_epoch(own);
        let last_run = last_run.map(since_epoch);
        let is_far = |last: &Line| !(-bound..=micros(DOWNTIME_MAX)).contains(&(own - last));
        let jump = last_run.filter(is_far).map(|last| Jump {
            from: last,
            earliest: last.min(own),
            latest: last.max(own),
            until: now + POSTPONED_FOR,
            was_stopped: true,
        });
        Self { origin: now, bound, basis: Basis::Unknown, last_run, jump }
    }

    /// The times at `now`, when the clock of this node shows `own`.
    pub fn read(&self, now: Instant, own: SystemTime) -> Times {
        let own_line = self.line(now, own);
        let current = match self.basis {
            Basis::Agreed(line) | Basis::Guessed { line, .. } if self.differ(line, own_line) => self.time(now, line),
            _ => own,
        };
        let (earliest, latest) = match self.basis {
            Basis::Alone(line) if self.differ(line, own_line) => (Some(line), Some(line)),
            Basis::Guessed { dispute: Some(offset), .. } => (Some(Line::MIN), Some(own_line.max(own_line - offset))),
            _ => (None, None),
        };
        let time = |line| self.time(now, line);
        let earliest = earliest.into_iter().chain(self.jump.map(|jump| jump.earliest));
        let latest = latest.into_iter().chain(self.jump.map(|jump| jump.latest));
        Times {
            current,
            expiry: earliest.map(time).fold(current, SystemTime::min),
            latest: latest.map(time).fold(current, SystemTime::max),
        }
    }

    /// Compares the clock of this node with those of all other members. `stores_data` is [`Member::stores_data`] of
    /// this node. Call it at least once a second.
    pub fn compare(&mut self, now: Instant, own: SystemTime, stores_data: bool, others: &[Member]) {
        let own = self.line(now, own);
        let is_recent = |reading: &Reading| now.saturating_duration_since(reading.at) < READING_AGE_MAX;
        let recent = |member: &Member| member.reading.filter(is_recent);
        let vote =
            |reading: Reading, time| Vote { line: self.line(reading.at, time), error: micros(reading.round_trip / 2) };
        let mut voters = vec![Voter { stores_data, vote: Some(Vote { line: own, error: 0 }) }];
        for member in others {
            let vote = match recent(member) {
                Some(reading @ Reading { clock: Some(time), .. }) => Some(vote(reading, time)),
                // The version of this member does not tell its time.
                Some(_) => continue,
                None => None,
            };
            voters.push(Voter { stores_data: member.stores_data, vote });
        }
        let votes: Vec<Vote> = voters[1..].iter().filter_map(|voter| voter.vote).collect();
        let agreed = others.iter().filter_map(recent).find_map(|reading| Some(vote(reading, reading.agreed?)));
        self.jump.take_if(|jump| jump.until <= now);
        if voters.len() == 1 {
            return self.follow_alone(now, own);
        }
        let former = match self.basis {
            Basis::Agreed(line) => Some(line),
            Basis::Alone(line) if self.jump.is_none() => Some(line),
            _ => None,
        };
        let agreed = self.majority(&voters).or(former.map(|line| Vote { line, error: 0 })).or(agreed);
        if let Some(agreed) = agreed {
            let is_right = self.agree(agreed, own);
            self.basis = Basis::Agreed(if is_right { own } else { agreed.line });
            self.jump = None;
        } else if !votes.is_empty() {
            self.basis = self.guess(own, &votes);
        }
    }

    /// What is wrong with the clock of this node.
    pub fn fault(&self, now: Instant, own: SystemTime) -> Option<ClockFault> {
        let own = self.line(now, own);
        match self.basis {
            Basis::Agreed(line) | Basis::Guessed { line, .. } if self.differ(line, own) => {
                let offset_ms = (own - line) / 1000;
                Some(ClockFault::Wrong { offset_ms })
            }
            Basis::Guessed { dispute: Some(offset), .. } => Some(ClockFault::Disputed { offset_ms: offset / 1000 }),
            _ => self.jump.map(|jump| {
                let is_back = !self.differ(jump.from, own);
                let to = if is_back { jump.earliest } else { own };
                ClockFault::Jumped {
                    offset_ms: (to - jump.from) / 1000,
                    was_stopped: jump.was_stopped,
                    left: jump.until.saturating_duration_since(now),
                }
            }),
        }
    }

    /// The time that other nodes can adopt.
    pub fn agreed(&self, now: Instant) -> Option<SystemTime> {
        match self.basis {
            Basis::Agreed(line) => Some(self.time(now, line)),
            _ => None,
        }
    }

    /// Whether the node has started less than `limit` ago and has not compared its clock yet.
    pub(super) fn is_starting(&self, now: Instant, limit: Duration) -> bool {
        self.basis == Basis::Unknown && now < self.origin + limit
    }

    fn follow_alone(&mut self, now: Instant, own: Line) {
        if let Basis::Alone(line) | Basis::Agreed(line) = self.basis
            && self.differ(line, own)
        {
            let (from, earliest) = self.jump.map_or((line, line), |jump| (jump.from, jump.earliest));
            let earliest = earliest.min(own);
            // A clock that was ahead has left nothing that could expire early.
            let is_corrected = !self.differ(from, own) && !self.differ(from, earliest);
            self.jump = (!is_corrected).then_some(Jump {
                from,
                earliest,
                latest: from.max(own),
                until: now + POSTPONED_FOR,
                was_stopped: false,
            });
        }
        self.basis = Basis::Alone(own);
    }

    /// A clock that more than half of the voters agree with. Earlier voters are preferred.
    ///
    /// Ingress nodes that an autoscaler has stopped stay members, and can outnumber the others. So without such a
    /// clock, a majority of the voters that store data suffices. It needs two clocks, because the only node with data
    /// would otherwise confirm its own jump.
    fn majority(&self, voters: &[Voter]) -> Option<Vote> {
        let candidates = || voters.iter().filter_map(|voter| voter.vote);
        let agreeing = |line| voters.iter().filter(move |voter| voter.vote.is_some_and(|vote| self.agree(vote, line)));
        let storing = voters.iter().filter(|voter| voter.stores_data).count();
        let has_most_voters = |candidate: &Vote| 2 * agreeing(candidate.line).count() > voters.len();
        let has_most_storing = |candidate: &Vote| {
            let agreeing_storing = agreeing(candidate.line).filter(|voter| voter.stores_data).count();
            2 * agreeing_storing > storing && agreeing(candidate.line).count() >= 2
        };
        candidates().find(has_most_voters).or_else(|| candidates().find(has_most_storing))
    }

    /// The earliest clock, so that no timer fires early, unless it is before the last run of this node.
    fn guess(&self, own: Line, others: &[Vote]) -> Basis {
        let differing = || others.iter().filter(|vote| !self.agree(**vote, own));
        let is_possible = |line: &Line| self.last_run.is_none_or(|last| last - self.bound <= *line);
        let lines = differing().map(|vote| vote.line).chain([own]);
        Basis::Guessed {
            line: lines.filter(is_possible).min().unwrap_or(own),
            dispute: differing().next().map(|vote| own - vote.line),
        }
    }

    fn agree(&self, vote: Vote, line: Line) -> bool {
        (vote.line - line).abs() <= self.bound + vote.error
    }

    fn differ(&self, one: Line, other: Line) -> bool {
        self.bound < (one - other).abs()
    }

    fn line(&self, at: Instant, time: SystemTime) -> Line {
        since_epoch(time) - micros(at.saturating_duration_since(self.origin))
    }

    fn time(&self, at: Instant, line: Line) -> SystemTime {
        let time = line.saturating_add(micros(at.saturating_duration_since(self.origin)));
        UNIX_EPOCH + Duration::from_micros(u64::try_from(time).unwrap_or(0))
    }
}

/// Limited, so that sums and differences cannot overflow.
fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).map_or(i64::MAX / 4, |micros| micros.min(i64::MAX / 4))
}

fn since_epoch(time: SystemTime) -> i64 {
    micros(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

#[cfg(test)]
mod tests;
