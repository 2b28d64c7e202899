//! The faults of a drill, which depend only on its seed. Start at [`Schedule::next_round`].

use std::time::Duration;

use abide_test_cluster::Clock;
use abide_test_cluster::under_load::LONGER_THAN_THE_FAILURE_TIMEOUT;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::Plan;

/// Offsets of wrong clocks in seconds.
const OFFSETS: [i64; 6] = [3, -3, Clock::HOUR, -Clock::HOUR, Clock::YEAR, -Clock::YEAR];
const ROUND_TRIPS_MS: [u64; 3] = [40, 120, 300];

/// What happens to a node. The other nodes can serve without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    Stop,
    Freeze,
    /// Its clock is ahead by so many seconds.
    WrongClock(i64),
    /// It reaches no other node.
    Isolation,
    /// Packets between it and this node are lost.
    Cut(usize),
    /// Its packets to this node are lost.
    OneWayCut(usize),
    /// This node cannot connect to it.
    PortClosedFor(usize),
    /// No other node can connect to it.
    PortClosed,
    /// It restarts from an old copy of its data.
    OldCopy,
}

impl Fault {
    /// Whether it only sends a signal to the process.
    pub(super) fn is_signal(self) -> bool {
        matches!(self, Fault::Kill | Fault::Stop | Fault::Freeze)
    }

    fn restarts(self) -> bool {
        matches!(self, Fault::Kill | Fault::Stop | Fault::OldCopy)
    }
}

/// Makes a fault from an offset of a clock and another node.
type Kind = fn(i64, usize) -> Fault;

const SIGNALS: [Kind; 4] = [|_, _| Fault::Kill, |_, _| Fault::Kill, |_, _| Fault::Stop, |_, _| Fault::Freeze];

const SURROUNDINGS: [Kind; 7] = [
    |offset, _| Fault::WrongClock(offset),
    |_, _| Fault::Isolation,
    |_, peer| Fault::Cut(peer),
    |_, peer| Fault::OneWayCut(peer),
    |_, peer| Fault::PortClosedFor(peer),
    |_, _| Fault::PortClosed,
    |_, _| Fault::OldCopy,
];

/// Faults that happen at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Round {
    /// A minority of the nodes, with the fault of each.
    pub(super) faults: Vec<(usize, Fault)>,
    /// The round trip between all nodes, if the links are slow.
    pub(super) round_trip: Option<Duration>,
    /// How long the faults last at least.
    pub(super) length: Duration,
    /// The time until the next round.
    pub(super) rest: Duration,
}

/// An endless sequence of rounds. It deals the kinds of faults like cards, so that a short drill has all of them.
pub(super) struct Schedule {
    plan: Plan,
    random: StdRng,
    deck: Vec<Kind>,
    /// This node never restarts, so that its leaks add up.
    spared: usize,
}

impl Schedule {
    pub(super) fn new(plan: Plan) -> Schedule {
        let mut random = StdRng::seed_from_u64(plan.seed);
        Schedule { plan, spared: random.random_range(0..plan.nodes), random, deck: Vec::new() }
    }

    pub(super) fn next_round(&mut self) -> Round {
        let count = self.random.random_range(1..=(self.plan.nodes - 1) / 2);
        let mut faults: Vec<(usize, Fault)> = Vec::new();
        while faults.len() < count {
            let kind = self.deal();
            faults.push(self.aim(kind, &faults));
        }
        let random = &mut self.random;
        let is_slow = !self.plan.only_signals && random.random_ratio(1, 4);
        let round_trip = ROUND_TRIPS_MS.choose(random).filter(|_| is_slow);
        let rest = Duration::from_millis(random.random_range(200..2_000));
        // Some faults are too short to be detected.
        let only_signals = faults.iter().all(|(_, fault)| fault.is_signal());
        let is_short = random.random_bool(if only_signals { 0.7 } else { 0.2 });
        Round {
            faults,
            round_trip: round_trip.copied().map(Duration::from_millis),
            length: if is_short { rest } else { LONGER_THAN_THE_FAILURE_TIMEOUT },
            rest,
        }
    }

    fn deal(&mut self) -> Kind {
        if self.deck.is_empty() {
            self.deck.extend(SIGNALS);
            if !self.plan.only_signals {
                self.deck.extend(SURROUNDINGS);
            }
            self.deck.shuffle(&mut self.random);
        }
        self.deck.pop().expect("the deck was filled")
    }

    /// Chooses a node that has no fault yet.
    fn aim(&mut self, kind: Kind, others: &[(usize, Fault)]) -> (usize, Fault) {
        let random = &mut self.random;
        let nodes = self.plan.nodes;
        loop {
            let victim = random.random_range(0..nodes);
            let peer = (victim + random.random_range(1..nodes)) % nodes;
            let fault = kind(OFFSETS[random.random_range(0..OFFSETS.len())], peer);
            let is_spared = victim == self.spared && fault.restarts();
            if !is_spared && others.iter().all(|(other, _)| *other != victim) {
                return (victim, fault);
            }
        }
    }
}
