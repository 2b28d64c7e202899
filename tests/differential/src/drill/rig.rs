//! A cluster with the network and the clocks that a drill breaks. Start at [`Rig::play`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_test_cluster::under_load::{LONGER_THAN_THE_FAILURE_TIMEOUT, UnderLoad};
use abide_test_cluster::{Clock, Cluster, Load, Network, OldCopy, Options, observe};
use tokio::time::sleep;

use super::Plan;
use super::schedule::{Fault, Round};

/// Small caches make the memory of a node level off early. Frequent cleanups give a wrong clock a chance to delete.
const CONFIG: &str = "rocksdb-total-memory-size = \"256MiB\"\nworker.cleanup-interval = \"5s\"";
const PARTITIONS: u16 = 10;
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Rig {
    pub(super) load: UnderLoad,
    network: Option<Arc<Network>>,
    clocks: Vec<Clock>,
}

impl Rig {
    pub(super) async fn start(plan: Plan) -> Rig {
        let network = (!plan.only_signals).then(|| Arc::new(Network::try_new(plan.nodes).expect("create the network")));
        let options = Options {
            config: CONFIG.to_owned(),
            partitions: Some(PARTITIONS),
            // Each node has a replica of each partition, so that any minority may fail.
            replication: (plan.nodes / 2 + 1).to_string(),
            network: network.clone(),
            ..Options::default()
        };
        let mut cluster = Cluster::prepare(plan.nodes, options);
        let clocks = if plan.only_signals { Vec::new() } else { Clock::install(&mut cluster) };
        let load = Load { clients: 1, pause: Duration::from_millis(100), ..Load::default() };
        let load = UnderLoad::with(cluster, load).await;
        observe::healthy(&load.cluster).await;
        // A round checks itself which nodes serve, and a busy machine may make others slow for a moment.
        (0..plan.nodes).for_each(|node| load.clients.expect_down(node));
        Rig { load, network, clocks }
    }

    /// Causes the faults of a round, checks that the cluster serves, and ends them. Panics if it does not recover.
    /// Returns how long the nodes then took to serve again.
    pub(super) async fn play(&mut self, round: &Round) -> Duration {
        let mut copies = self.take_copies(round).await;
        if let Some(round_trip) = round.round_trip {
            self.network().delay(round_trip);
        }
        let from = Instant::now();
        for (victim, fault) in &round.faults {
            self.cause(*victim, *fault, &mut copies).await;
        }
        if round.length >= LONGER_THAN_THE_FAILURE_TIMEOUT {
            self.check_progress(round).await;
        }
        sleep(round.length.saturating_sub(from.elapsed())).await;

        let from = Instant::now();
        self.end(round);
        let cluster = &mut self.load.cluster;
        for (victim, _) in &round.faults {
            cluster.wait_until_node_serves_within(*victim, RESTART_TIMEOUT).await;
        }
        // After signals, the next fault may hit while a node still catches up.
        if round.faults.iter().any(|(_, fault)| !fault.is_signal()) {
            observe::healthy(cluster).await;
        }
        cluster.assert_running();
        from.elapsed()
    }

    async fn take_copies(&self, round: &Round) -> Vec<OldCopy> {
        let cluster = &self.load.cluster;
        let mut copies = Vec::new();
        for (victim, fault) in round.faults.iter().rev() {
            if *fault == Fault::OldCopy {
                // The node loses its data, so the others must have all of it.
                observe::healthy(cluster).await;
                copies.push(OldCopy::take(cluster, *victim));
                sleep(OldCopy::RECOGNIZED_AFTER).await;
            }
        }
        copies
    }

    async fn cause(&mut self, victim: usize, fault: Fault, copies: &mut Vec<OldCopy>) {
        let port = self.load.cluster.node_port(victim);
        let peers = (0..self.load.cluster.len()).filter(|node| *node != victim);
        match fault {
            Fault::Kill => self.load.cluster.kill(victim),
            Fault::Stop => self.load.cluster.terminate(victim).await,
            Fault::Freeze => self.load.cluster.pause(victim),
            Fault::WrongClock(seconds) => self.clocks[victim].set_offset(seconds),
            Fault::Isolation => peers.for_each(|peer| self.network().cut_both_ways(victim, peer)),
            Fault::Cut(peer) => self.network().cut_both_ways(victim, peer),
            Fault::OneWayCut(peer) => self.network().cut(victim, peer),
            Fault::PortClosedFor(peer) => self.network().block_port(peer, victim, port),
            Fault::PortClosed => {
                peers.for_each(|peer| self.network().block_port(peer, victim, port));
            }
            Fault::OldCopy => {
                let copy = copies.pop().expect("the copy was taken");
                copy.restore(&mut self.load.cluster);
                self.load.cluster.start_node(victim);
            }
        }
    }

    /// Waits until all partitions serve through the nodes without a fault.
    async fn check_progress(&self, round: &Round) {
        let is_intact = |node: &usize| round.faults.iter().all(|(victim, _)| victim != node);
        let intact: Vec<usize> = (0..self.load.cluster.len()).filter(is_intact).collect();
        observe::all_partitions_serve(&self.load.cluster, &intact).await;
    }

    fn end(&mut self, round: &Round) {
        if let Some(network) = &self.network {
            network.heal();
        }
        for (victim, fault) in &round.faults {
            match fault {
                Fault::Kill | Fault::Stop => self.load.cluster.start_node(*victim),
                Fault::Freeze => self.load.cluster.resume(*victim),
                Fault::WrongClock(_) => self.clocks[*victim].set_offset(0),
                Fault::Isolation
                | Fault::Cut(_)
                | Fault::OneWayCut(_)
                | Fault::PortClosedFor(_)
                | Fault::PortClosed
                | Fault::OldCopy => {}
            }
        }
    }

    fn network(&self) -> &Network {
        let network = self.network.as_ref();
        network.expect("only a drill with a network breaks links")
    }
}
