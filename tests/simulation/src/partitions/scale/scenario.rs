//! The phases of the scenario, and the limits of their figures. Start at [`run`].

use std::iter::zip;
use std::time::Duration;

use abide_clock::now;

use super::loaded::Loaded;
use super::losses::{Failover, Loss, lose};
use super::messages::{self, Messages};
use super::size::{Size, ZONES};
use crate::control::hosts::HostId;
use crate::partitions::parts;
use crate::world::Violation;

/// No client waits longer, whatever happens to the nodes.
const SERVES_WITHIN: Duration = Duration::from_secs(5);
/// The limit of the messages for a call, relative to three nodes.
const MESSAGES_FACTOR_MAX: f64 = 1.2;
/// The limit of the writes for each leader that moves after the loss of a zone, relative to the loss of one node.
const WRITES_FACTOR_MAX: f64 = 1.2;
/// A move writes the chain of its log, and the partition table unless it shares that with other moves.
const WRITES_PER_MOVE_MAX: u64 = 2;
/// The nodes of a zone join this long before those of the next one, so that they are the first candidates for votes.
const ZONE_JOINS_AFTER: Duration = Duration::from_millis(500);

/// Receives a line of figures after each phase.
type Print<'a> = &'a dyn Fn(&str);

/// Selects a zone by the leader of the metadata plane.
#[derive(Clone, Copy)]
enum Zone {
    OfLeader,
    Other,
}

/// Runs one seed.
///
/// # Errors
/// A rule did not hold, a figure is beyond its limit, or code panicked.
pub fn run(seed: u64, size: Size, print: Print<'_>) -> Result<(), Violation> {
    let mut reference = 0.0;
    parts::run(size.of_three_nodes().settings(seed), |cluster, parts| {
        let mut loaded = Loaded::start(cluster, parts);
        loaded.wait_until_balanced()?;
        reference = count_messages(&mut loaded, size, print)?.per_call;
        loaded.finish()
    })?;
    parts::run(size.settings(seed), |cluster, parts| {
        let loaded = &mut Loaded::start(cluster, parts);
        grow(loaded, print)?;
        let factor = count_messages(loaded, size, print)?.per_call / reference;
        let problem = format!("a call needs {factor:.2} times the messages of three nodes");
        loaded.expect(factor <= MESSAGES_FACTOR_MAX, problem);
        let of_node = lose_node(loaded, print)?;
        // Each takeover makes the chain of its log longer, so only consecutive failovers have comparable bytes.
        let of_zone = lose_zone(loaded, Zone::OfLeader, Loss::Killed, print)?;
        let mut writes = zip(of_zone.writes_per_move(), of_node.writes_per_move());
        let are_linear = writes.all(|(zone, node)| zone <= node * WRITES_FACTOR_MAX);
        loaded.expect(are_linear, "a move needs more writes if a zone is lost");
        restart_one_by_one(loaded, print)?;
        lose_zone(loaded, Zone::Other, Loss::Killed, print)?;
        // Nodes that were silent receive no leaders for minutes. A cold start forgets that.
        lose_zone(loaded, Zone::OfLeader, Loss::CutOff, print)?;
        start_cold(loaded, print)?;
        lose_zone(loaded, Zone::Other, Loss::CutOff, print)?;
        loaded.finish()?;
        let calls = loaded.appends.count();
        print(&format!("{calls} acknowledged calls have taken effect once"));
        Ok(())
    })
}

fn grow(loaded: &mut Loaded<'_>, print: Print<'_>) -> Result<(), Violation> {
    loaded.wait_until_balanced()?;
    // Each partition has something to copy.
    loaded.call_all()?;
    let begun = now();
    let locations = &loaded.parts.settings().locations;
    for zone in locations[ZONES.len()..].chunk_by(|one, other| one == other) {
        zone.iter().for_each(|_| loaded.cluster.add_node());
        loaded.cluster.run_for(ZONE_JOINS_AFTER)?;
    }
    loaded.wait_until_balanced()?;
    let took = (now() - begun).as_secs_f64();
    let counts = loaded.changes.take();
    loaded.appends.enter_through(loaded.hosts());
    let longest = loaded.appends.take_longest();
    print(&format!(
        "growth to {} nodes: balanced after {took:.1} s; {} copies, up to {} at a time on one node; \
         {} transactions write {} bytes; the longest call takes {:.2} s",
        locations.len(),
        counts.copies,
        counts.copies_at_once,
        counts.transactions,
        counts.bytes,
        longest.as_secs_f64(),
    ));
    loaded.expect(longest <= SERVES_WITHIN, "the growth delays a call");
    Ok(())
}

fn count_messages(loaded: &mut Loaded<'_>, size: Size, print: Print<'_>) -> Result<Messages, Violation> {
    loaded.wait_until_calm()?;
    let messages = messages::measure(loaded, size.nodes)?;
    print(&messages.to_string());
    Ok(messages)
}

fn lose_node(loaded: &mut Loaded<'_>, print: Print<'_>) -> Result<Failover, Violation> {
    let cluster = &loaded.cluster;
    let leader = metadata_leader(loaded)?;
    let host = (leader + 1 + cluster.random().index(cluster.count() - 1)) % cluster.count();
    let failover = lose(loaded, &[host], Loss::Killed)?;
    check(loaded, "one node killed", &failover, print);
    // Replicas in the same zone share no partition.
    let possible = failover.led.min(loaded.cluster.count() / ZONES.len() * 2);
    let are_spread = possible <= 2 * failover.successors();
    loaded.expect(are_spread, "the leaders of a node go to few others");
    Ok(failover)
}

fn lose_zone(loaded: &mut Loaded<'_>, zone: Zone, loss: Loss, print: Print<'_>) -> Result<Failover, Violation> {
    loaded.wait_until_balanced()?;
    let locations = &loaded.parts.settings().locations;
    let of_leader = locations[metadata_leader(loaded)?];
    let (name, location) = match zone {
        Zone::OfLeader => ("zone of the metadata leader", Some(of_leader)),
        Zone::Other => ("another zone", ZONES.into_iter().find(|zone| *zone != of_leader)),
    };
    let lost = loaded.hosts().filter(|host| Some(locations[*host]) == location);
    let failover = lose(loaded, &lost.collect::<Vec<_>>(), loss)?;
    check(loaded, &format!("{name} {}", loss.name()), &failover, print);
    Ok(failover)
}

/// Prints a failover, and checks that it is fast and leaves the other partitions alone.
fn check(loaded: &mut Loaded<'_>, name: &str, failover: &Failover, print: Print<'_>) {
    print(&format!("{name}: {failover}"));
    let counts = &failover.counts;
    let led = failover.led;
    let is_fast = failover.took <= SERVES_WITHIN;
    loaded.expect(is_fast, format!("{name}: a partition answers late"));
    loaded.expect(counts.copies == 0, format!("{name}: replicas move"));
    let moves = counts.leaders.len();
    loaded.expect(moves <= 2 * led, format!("{name}: many other leaders move"));
    let is_local = counts.transactions.max(counts.keys) <= WRITES_PER_MOVE_MAX * moves as u64;
    loaded.expect(is_local, format!("{name}: more is written than the moves need"));
}

/// Restarts each node when the former one is ready and has caught up.
fn restart_one_by_one(loaded: &mut Loaded<'_>, print: Print<'_>) -> Result<(), Violation> {
    loaded.wait_until_balanced()?;
    let begun = now();
    let appends = loaded.appends.clone();
    appends.take_longest();
    loaded.changes.take();
    for host in loaded.hosts() {
        appends.enter_through(loaded.hosts().filter(|other| *other != host));
        loaded.parts.engines[host].restart_gracefully();
        loaded.wait("a node did not return", |loaded, view| loaded.unready(view, host))?;
    }
    appends.enter_through(loaded.hosts());
    loaded.wait_until_balanced()?;
    let counts = loaded.changes.take();
    let longest = appends.take_longest();
    print(&format!(
        "rolling restart: balanced after {:.1} s; {} transactions write {} bytes; the longest call takes {:.2} s",
        (now() - begun).as_secs_f64(),
        counts.transactions,
        counts.bytes,
        longest.as_secs_f64(),
    ));
    loaded.expect(longest <= SERVES_WITHIN, "a rolling restart delays a call");
    loaded.expect(counts.copies == 0, "a rolling restart moves replicas");
    Ok(())
}

fn start_cold(loaded: &mut Loaded<'_>, print: Print<'_>) -> Result<(), Violation> {
    let begun = now();
    loaded.cluster.cut_all_power();
    let took = loaded.call_all()?;
    loaded.wait_until_balanced()?;
    let counts = loaded.changes.take();
    print(&format!(
        "cold start: all partitions answer after {:.2} s; balanced after {:.1} s; {} transactions write {} bytes",
        took.as_secs_f64(),
        (now() - begun).as_secs_f64(),
        counts.transactions,
        counts.bytes,
    ));
    loaded.expect(took <= SERVES_WITHIN, "a cold start delays a call");
    loaded.expect(counts.copies == 0, "a cold start moves replicas");
    Ok(())
}

fn metadata_leader(loaded: &Loaded<'_>) -> Result<HostId, Violation> {
    let leader = loaded.cluster.metadata_leader();
    leader.ok_or_else(|| Violation("the metadata plane has no leader".to_owned()))
}
