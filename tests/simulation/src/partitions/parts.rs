//! Everything that runs on the control plane of a simulated cluster. Start at [`run`].

use std::cell::{OnceCell, RefCell};
use std::path::Path;
use std::sync::Arc;

use abide_metadata::{Txn, keys};
use abide_processor::STATE_MACHINE_VERSION;

use super::durability::Durability;
use super::ledger::Ledger;
use super::node::attempts::Attempts;
use super::node::engine::{Engine, Surroundings};
use super::node::ingress::Ingress;
use super::replicas::Replicas;
use super::repository::Repository;
use super::services::catalogue::{self, ADDRESS};
use super::services::endpoint::Endpoint;
use super::settings::Settings;
use super::visits::Visits;
use super::workload::clients::{Clients, Traffic};
use crate::control::checks::Checks;
use crate::control::cluster::{self, ControlPlane};
use crate::control::hosts::HostId;
use crate::control::links::Links;
use crate::control::node::DataPlane;
use crate::control::scenario::RECOVERY_MAX;
use crate::control::streams::Streams;
use crate::random::Random;
use crate::world::Violation;

/// The engines of the nodes, their clients, and what examines their stores.
pub struct Parts {
    pub(super) surroundings: Surroundings,
    pub(super) engines: Vec<Engine>,
    pub(super) clients: Clients,
    pub(super) ledger: Ledger,
    pub(super) replicas: Replicas,
    pub(super) durability: Durability,
}

/// Runs a scenario on a cluster that has leaders, rules and busy clients.
pub(super) fn run(
    settings: Settings,
    scenario: impl FnOnce(&mut ControlPlane, &Parts) -> Result<(), Violation>,
) -> Result<(), Violation> {
    let memory = Path::new("/dev/shm");
    let directory = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    let directory = directory.map_err(|error| Violation(format!("no directory: {error}")))?;
    let settings = Arc::new(settings);
    let surroundings = OnceCell::new();
    let engines = RefCell::new(Vec::new());
    let data_plane = |host: HostId, links: &Links, streams: &Streams, checks: &Checks| {
        let surroundings = surroundings.get_or_init(|| {
            links.set_latency(settings.latency);
            let visits = Visits::default();
            Surroundings {
                schema: Arc::new(catalogue::schema(&settings)),
                settings: Arc::clone(&settings),
                streams: streams.clone(),
                ingress: Ingress::default(),
                attempts: Attempts::new(checks.clone(), visits.clone()),
                visits,
                directory: directory.path().to_owned(),
            }
        });
        let engine = Engine::new(host, surroundings.clone());
        engines.borrow_mut().push(engine.clone());
        Some(Arc::new(engine) as Arc<dyn DataPlane>)
    };
    let seed = settings.seed;
    let nodes = settings.nodes;
    let partitions = settings.partitions;
    cluster::run(seed, nodes, partitions, data_plane, |cluster| {
        let surroundings = surroundings.get().expect("a cluster has nodes").clone();
        if let Some(founders) = settings.founders {
            cluster.begin_with(founders);
        }
        for (host, location) in settings.locations.iter().enumerate() {
            cluster.set_location(host, location);
        }
        for (host, roles) in settings.roles.iter().enumerate() {
            cluster.set_roles(host, roles);
        }
        if let Some(delay) = settings.replacement_delay {
            cluster.set_replacement_delay(delay);
        }
        let parts = Parts::start(cluster, surroundings, engines.take());
        parts.prepare(cluster)?;
        parts.clients.set_traffic(Traffic::Busy);
        scenario(cluster, &parts)
    })
}

impl Parts {
    /// The settings of the run.
    pub fn settings(&self) -> &Settings {
        &self.surroundings.settings
    }

    fn start(cluster: &mut ControlPlane, surroundings: Surroundings, engines: Vec<Engine>) -> Self {
        let settings = &surroundings.settings;
        let checks = cluster.checks().clone();
        let ledger = Ledger::new(checks.clone(), settings.skew_max);
        let endpoint = Endpoint {
            ledger: ledger.clone(),
            visits: surroundings.visits.clone(),
            random: Arc::new(Random::new(settings.seed, "endpoint")),
            broken_attempts: settings.broken_attempts,
            load: None,
        };
        let address = format!("{}:{}", ADDRESS.0, ADDRESS.1);
        let accepted = surroundings.streams.listen(cluster.outside(), address);
        let clients = Clients::new(&surroundings, ledger.clone());
        let replicas = Replicas::new(Arc::clone(settings), engines.clone());
        let repository = Repository { directory: surroundings.directory.clone(), partitions: settings.partitions };
        let durability = Durability::new(Arc::clone(settings), engines.clone(), repository);
        let outside = (clients.clone().run(), replicas.clone().watch(checks.clone()), durability.clone().watch(checks));
        cluster.start_all();
        cluster.start_outside(async move {
            tokio::spawn(outside.0);
            tokio::spawn(outside.1);
            tokio::spawn(outside.2);
            endpoint.serve(accepted).await;
        });
        Self { surroundings, engines, clients, ledger, replicas, durability }
    }

    /// Stores the schema and the rules, and waits until all nodes know them and the version of the state machine.
    fn prepare(&self, cluster: &mut ControlPlane) -> Result<(), Violation> {
        cluster.settle(RECOVERY_MAX)?;
        let rules = catalogue::rules().to_json();
        let schema = self.surroundings.schema.to_json();
        cluster.operate(0, |metadata| async move {
            loop {
                let txn = Txn::new().put(keys::LIMITS, rules.clone()).put(keys::SCHEMA, schema.clone());
                if metadata.commit(txn).await.is_ok() {
                    return;
                }
            }
        })?;
        let version = self.settings().old_version.unwrap_or(STATE_MACHINE_VERSION);
        cluster.wait("the version is not in force", RECOVERY_MAX, |cluster| {
            let document = cluster.view(0).and_then(|view| view.cluster.clone());
            document.is_some_and(|document| document.state_machine_in_force() == version) && cluster.is_settled()
        })?;
        Ok(())
    }
}
