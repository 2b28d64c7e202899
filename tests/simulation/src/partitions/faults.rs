//! Faults that overlap and end by themselves. Each seed uses only some kinds, because a frequent crash hides the effect
//! of a milder fault: a new leader repairs what the former one has forgotten. Start at [`Faults::storm`].

use std::ops::Range;
use std::time::Duration;

use abide_clock::{Instant, now};

use super::operators::commands::operate_amid_faults;
use super::parts::Parts;
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::coverage;
use crate::random::Random;
use crate::world::Violation;

/// What can happen to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    PowerCut,
    /// All nodes lose their power at once.
    Blackout,
    /// The node hands its partitions over and restarts.
    GracefulRestart,
    /// The process crashes during one of its next writes to the log.
    CrashInWrite,
    FailedWrite,
    Freeze,
    /// The node is frozen until others lead its partitions, and then does not learn of it from the metadata.
    Zombie,
    /// Packets to another node are lost.
    OneWayCut,
    /// Packets to and from all other nodes are lost.
    Isolation,
    /// The connections with another node are reset, and what they carry is lost.
    Reset,
    /// That happens again and again.
    Flapping,
    /// Packets to and from the services are lost.
    EndpointCut,
    EndpointReset,
    StalledMetadataDisk,
    SlowLogDisk,
    FullLogDisk,
    ClockJump,
    /// Snapshots can be neither uploaded nor downloaded.
    RepositoryOutage,
    /// An operator drains a node, changes the replication or replaces disks.
    Command,
}

/// All faults with their weights.
const FAULTS: [(Fault, usize); 20] = [
    (Fault::Kill, 4),
    (Fault::PowerCut, 2),
    (Fault::Blackout, 1),
    (Fault::GracefulRestart, 2),
    (Fault::CrashInWrite, 3),
    (Fault::FailedWrite, 1),
    (Fault::Freeze, 3),
    (Fault::Zombie, 2),
    (Fault::OneWayCut, 4),
    (Fault::Isolation, 3),
    (Fault::Reset, 2),
    (Fault::Flapping, 3),
    (Fault::EndpointCut, 1),
    (Fault::EndpointReset, 1),
    (Fault::StalledMetadataDisk, 2),
    (Fault::SlowLogDisk, 3),
    (Fault::FullLogDisk, 1),
    (Fault::ClockJump, 2),
    (Fault::RepositoryOutage, 3),
    (Fault::Command, 3),
];

/// After this time, the partitions of a frozen node have other leaders.
const DEPOSED_AFTER: Duration = Duration::from_millis(1300);
/// After this time, a log server has written some times.
const WRITTEN_AFTER: Duration = Duration::from_secs(3);

/// What ends a fault.
#[derive(Debug, Clone, Copy)]
enum Repair {
    Start(HostId),
    Link(HostId, HostId),
    Metadata(HostId),
    Disk(HostId),
    Repository,
    /// One of the resets of a flapping link.
    Reset(HostId, HostId),
}

/// Injects the faults of one run.
pub struct Faults {
    random: Random,
    /// Each kind that the seed uses, as often as its weight.
    kinds: Vec<Fault>,
    repairs: Vec<(Instant, Repair)>,
}

impl Faults {
    /// Chooses the kinds of faults.
    pub fn new(parts: &Parts) -> Self {
        let settings = parts.settings();
        let random = Random::new(settings.seed, "faults");
        let share = random.one_of([0.3, 0.6, 1.0]);
        let is_used = |fault: Fault| match fault {
            Fault::Reset => true,
            Fault::ClockJump => !settings.skew_max.is_zero(),
            Fault::RepositoryOutage => settings.has_snapshots,
            Fault::Command => settings.has_operators,
            _ => random.chance(share),
        };
        let used = FAULTS.into_iter().filter(|(fault, _)| is_used(*fault));
        let kinds = used.flat_map(|(fault, weight)| vec![fault; weight]);
        Self { kinds: kinds.collect(), random, repairs: Vec::new() }
    }

    /// Injects `count` faults, often in quick succession, and then ends all of them.
    ///
    /// # Errors
    /// A rule did not hold.
    pub fn storm(&mut self, cluster: &mut ControlPlane, parts: &Parts, count: u64) -> Result<(), Violation> {
        for _ in 0..count {
            let fault = self.kinds[self.random.index(self.kinds.len())];
            self.inject(fault, cluster, parts);
            let pause = self.random.one_of([30, 200, 800]);
            let end = now() + self.random.millis(0..pause);
            self.repairs.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
            while let Some((at, repair)) = self.repairs.pop_if(|(at, _)| *at < end) {
                cluster.run_for(at.saturating_duration_since(now()))?;
                repair.apply(cluster, parts);
            }
            cluster.run_for(end.saturating_duration_since(now()))?;
        }
        for (_, repair) in self.repairs.drain(..) {
            repair.apply(cluster, parts);
        }
        cluster.start_all();
        Ok(())
    }

    fn inject(&mut self, fault: Fault, cluster: &mut ControlPlane, parts: &Parts) {
        let random = &self.random;
        let nodes = cluster.count();
        let started: Vec<HostId> = (0..nodes).filter(|host| cluster.is_started(*host)).collect();
        let Some(&host) = random.pick(&started) else {
            return;
        };
        let other = (host + 1 + random.index(nodes - 1)) % nodes;
        let duration = random.millis(0..random.one_of([50, 500, 1500, 3000]));
        tracing::info!(?fault, host, other, ?duration, "fault");
        coverage::count_fault();
        let engine = &parts.engines[host];
        let streams = &parts.surroundings.streams;
        let disk = engine.disk();
        let outside = cluster.outside();
        match fault {
            Fault::Kill => cluster.kill(host),
            Fault::PowerCut => cluster.cut_power(host),
            Fault::Blackout => cluster.cut_all_power(),
            Fault::GracefulRestart => engine.restart_gracefully(),
            Fault::CrashInWrite => {
                disk.set_faults(|faults| faults.crash_at_writes = [random.number(1..8) as u32].into());
            }
            Fault::FailedWrite => disk.set_faults(|faults| faults.fail_write = true),
            Fault::Freeze => cluster.freeze(host, duration),
            Fault::Zombie => {
                cluster.freeze(host, DEPOSED_AFTER);
                cluster.set_metadata_cut(host, true);
            }
            Fault::OneWayCut => self.cut([(host, other)], duration, cluster),
            Fault::Isolation => self.cut(links(host, 0..nodes), duration, cluster),
            Fault::Reset | Fault::Flapping => streams.reset(host, other),
            Fault::EndpointCut => self.cut(links(host, outside..outside + 1), duration, cluster),
            Fault::EndpointReset => streams.reset(host, outside),
            Fault::StalledMetadataDisk => cluster.stall_disk(host, duration),
            Fault::SlowLogDisk => disk.set_faults(|faults| faults.slow = random.millis(10..300)),
            Fault::FullLogDisk => disk.set_faults(|faults| faults.is_full = true),
            Fault::ClockJump => {
                let share = random.one_of([0.0, 0.5, 1.0]);
                let skew = parts.settings().skew_max.mul_f64(share);
                cluster.set_skew(host, skew.as_millis() as i64);
            }
            Fault::RepositoryOutage => parts.durability.repository.set_outage(true),
            Fault::Command => operate_amid_faults(cluster, parts),
        }
        let mut later = |after: Duration, repair| self.repairs.push((now() + after, repair));
        match fault {
            Fault::Kill | Fault::PowerCut => later(duration, Repair::Start(host)),
            Fault::SlowLogDisk | Fault::FullLogDisk => later(duration, Repair::Disk(host)),
            Fault::CrashInWrite | Fault::FailedWrite => later(WRITTEN_AFTER, Repair::Disk(host)),
            Fault::RepositoryOutage => later(duration, Repair::Repository),
            Fault::Zombie => later(DEPOSED_AFTER + duration, Repair::Metadata(host)),
            Fault::Flapping => {
                for _ in 0..10 {
                    later(self.random.millis(0..1000), Repair::Reset(host, other));
                }
            }
            _ => {}
        }
    }

    fn cut(
        &mut self,
        links: impl IntoIterator<Item = (HostId, HostId)>,
        duration: Duration,
        cluster: &mut ControlPlane,
    ) {
        for (from, to) in links {
            cluster.set_cut(from, to, true);
            self.repairs.push((now() + duration, Repair::Link(from, to)));
        }
    }
}

/// Both directions between a host and the others.
fn links(host: HostId, others: Range<HostId>) -> impl Iterator<Item = (HostId, HostId)> {
    let others = others.filter(move |other| *other != host);
    others.flat_map(move |other| [(host, other), (other, host)])
}

impl Repair {
    fn apply(self, cluster: &mut ControlPlane, parts: &Parts) {
        match self {
            Self::Start(host) => cluster.start(host),
            Self::Link(from, to) => cluster.set_cut(from, to, false),
            Self::Metadata(host) => cluster.set_metadata_cut(host, false),
            Self::Reset(host, other) => parts.surroundings.streams.reset(host, other),
            Self::Repository => parts.durability.repository.set_outage(false),
            Self::Disk(host) => parts.engines[host].disk().set_faults(|faults| {
                *faults = crate::disk::Faults::default();
            }),
        }
    }
}
