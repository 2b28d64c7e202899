//! Machines that run a metadata server in simulated time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::simulated::{self, Simulated};
use abide_clock::{now, sleep};
use abide_types::Role;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::disk::MemoryDisk;
use super::network::Network;
use super::store::{DIRECTORY, Store};
use crate::server::types::LogId;
use crate::{
    Directories, Holdings, JoinError, Metadata, MetadataOptions, MetadataServer, NodeDescription, ProvisionSettings,
    ServerFailure, StartError,
};

/// Long enough for an election, and for several exchanges of marks.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(4);
const WAIT_MAX: Duration = Duration::from_secs(30);
const TEST_TIME_MAX: Duration = Duration::from_secs(120);

/// Runs a test. Whenever all tasks wait, the clock jumps to the next timer.
pub(super) fn simulate(test: impl Future<Output = ()>) {
    let _clock = Simulated::begin();
    abide_clock::random::seed(1);
    let idle = Arc::new(Notify::new());
    let parked = Arc::clone(&idle);
    let runtime =
        tokio::runtime::Builder::new_current_thread().on_thread_park(move || parked.notify_one()).build().unwrap();
    runtime.spawn(async move {
        loop {
            idle.notified().await;
            simulated::advance();
        }
    });
    runtime.block_on(abide_clock::timeout(TEST_TIME_MAX, Box::pin(test))).expect("the test is stuck");
}

pub(super) async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = now() + WAIT_MAX;
    while !holds() {
        assert!(now() < deadline, "timed out waiting for {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

/// A cluster of three voters. The first one leads.
pub(super) async fn three() -> [Machine; 3] {
    let first = Machine::new("n1", &Arc::default()).found().await;
    let second = Machine::new("n2", &first.network);
    let third = Machine::new("n3", &first.network);
    let mut machines = [first, second, third];
    for machine in &mut machines {
        machine.options.addresses = ["n1", "n2", "n3"].map(String::from).into();
    }
    for machine in &mut machines[1..] {
        machine.start().await;
        machine.join().await;
    }
    until("three voters", || machines.iter().all(Machine::has_three_voters)).await;
    machines
}

/// A follower whose two peers have stopped. It has applied its whole log.
pub(super) async fn survivor() -> Machine {
    let [first, second, third] = three().await;
    first.stop().await;
    second.stop().await;
    third
}

pub(super) struct Machine {
    pub(super) name: &'static str,
    /// The name, unless the machine has the directory of another one.
    pub(super) address: &'static str,
    pub(super) network: Arc<Network>,
    pub(super) disk: Arc<MemoryDisk>,
    /// The options of the next start.
    pub(super) options: MetadataOptions,
    server: Option<MetadataServer>,
}

impl Machine {
    pub(super) fn new(name: &'static str, network: &Arc<Network>) -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let options = MetadataOptions { connector: network.connector(name), disk: disk.clone(), ..Default::default() };
        Self { name, address: name, network: Arc::clone(network), disk, options, server: None }
    }

    /// A stopped machine at `address` with a copy of this one's disk. Its configuration has the `listed` addresses.
    pub(super) fn clone_to(&self, address: &'static str, listed: &[&str]) -> Self {
        let mut clone = Self { name: self.name, ..Self::new(address, &self.network) };
        clone.disk.restore(self.disk.copy());
        clone.options.addresses = listed.iter().map(|address| (*address).to_owned()).collect();
        clone
    }

    /// Starts the server, and creates a cluster with it.
    pub(super) async fn found(mut self) -> Self {
        self.start().await;
        self.server().provision(ProvisionSettings::default()).await.unwrap();
        self.join().await;
        self
    }

    pub(super) async fn start(&mut self) {
        self.try_start().await.unwrap();
    }

    fn description(&self, roles: Vec<Role>) -> NodeDescription {
        NodeDescription {
            cluster_name: "test".into(),
            name: self.name.into(),
            address: self.address.into(),
            ingress_address: None,
            admin_address: None,
            roles,
            location: String::new(),
        }
    }

    /// Joins as a node without a metadata server.
    pub(super) async fn join_as_client(&self) -> Result<Metadata, JoinError> {
        let joined = Box::pin(Metadata::join(self.options.clone(), self.description(vec![Role::Worker]))).await;
        joined.map(|(client, _)| client)
    }

    pub(super) async fn try_start(&mut self) -> Result<(), StartError> {
        let description = self.description(vec![Role::MetadataServer]);
        let server = Box::pin(MetadataServer::start(Path::new(DIRECTORY), description, self.options.clone())).await?;
        self.network.servers.lock().insert(self.address, server.routes());
        self.server = Some(server);
        Ok(())
    }

    pub(super) async fn join(&self) {
        self.begin_join().await.unwrap();
    }

    /// Returns a task that ends when the node may serve.
    pub(super) fn begin_join(&self) -> JoinHandle<()> {
        let server = self.server().clone();
        tokio::spawn(async move {
            server.join().await.unwrap();
        })
    }

    pub(super) async fn stop(&self) {
        self.network.servers.lock().remove(self.address);
        self.server().stop().await;
    }

    pub(super) async fn restart(&mut self) {
        self.stop().await;
        self.start().await;
    }

    /// Orders a recovery from the server's whole log. Returns the new fingerprint.
    pub(super) async fn order_recovery(&self) -> u64 {
        self.server().order_recovery(self.holdings().last, Directories::Current).await.unwrap()
    }

    pub(super) async fn recover(&mut self) {
        self.order_recovery().await;
        self.restart().await;
        self.join().await;
    }

    pub(super) fn server(&self) -> &MetadataServer {
        self.server.as_ref().unwrap()
    }

    pub(super) fn store(&self) -> Store {
        Store::open(&self.disk)
    }

    pub(super) fn holdings(&self) -> Holdings {
        self.server().holdings().unwrap()
    }

    pub(super) fn fingerprint(&self) -> u64 {
        self.holdings().fingerprint
    }

    pub(super) fn last_entry(&self) -> LogId {
        self.store().log.last().unwrap().unwrap()
    }

    pub(super) fn failure(&self) -> Option<ServerFailure> {
        self.server().failure().borrow().clone()
    }

    pub(super) fn has_three_voters(&self) -> bool {
        let status = self.server().status();
        status.voters.len() == 3 && !status.changing && status.applied == status.last_log
    }
}
