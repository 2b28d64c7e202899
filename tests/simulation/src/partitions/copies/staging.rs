//! The machines of a second cluster, with services and clients of their own. Start at [`Staging::new`].

use std::sync::Arc;
use std::time::Duration;

use abide_rpc::proto::metadata::{FirstDocument, ProvisionSpec};
use abide_rpc::proto::snapshots::PlanRestoreRequest;
use abide_rpc::proto::snapshots::snapshots_client::SnapshotsClient;

use crate::control::checks::Checks;
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::partitions::ledger::Ledger;
use crate::partitions::node::attempts::Attempts;
use crate::partitions::node::engine::{Engine, Surroundings};
use crate::partitions::node::ingress::Ingress;
use crate::partitions::operators::backups::FOLDER;
use crate::partitions::parts::Parts;
use crate::partitions::program::Token;
use crate::partitions::services::catalogue::ADDRESS;
use crate::partitions::services::endpoint::Endpoint;
use crate::partitions::visits::Visits;
use crate::partitions::workload::clients::Clients;
use crate::partitions::workload::orders::Orders;
use crate::random::Random;
use crate::world::Violation;

/// The orders of the second cluster have this token or a higher one, which the original never reaches.
pub(super) const FIRST_TOKEN: Token = 1 << 30;
/// After this time, a node with empty disks answers operators.
const STARTED_AFTER: Duration = Duration::from_millis(200);

/// Each machine is the *twin* of a node of the original, whose name it has. Its configuration lists only twins.
pub(super) struct Staging {
    /// The hosts of the twins, each with that of its original.
    twins: Vec<(HostId, HostId)>,
    engines: Vec<Engine>,
    pub(super) orders: Orders,
}

impl Staging {
    /// Prepares an empty twin for each of `originals`, and starts the services and clients.
    pub(super) fn new(cluster: &mut ControlPlane, parts: &Parts, originals: &[HostId]) -> Self {
        // The copies may break any rule among themselves.
        let checks = Checks::default();
        let visits = Visits::default();
        let surroundings = Surroundings {
            streams: cluster.separate_streams(),
            ingress: Ingress::default(),
            attempts: Attempts::new(checks.clone(), visits.clone()),
            visits: visits.clone(),
            directory: parts.surroundings.directory.join("staging"),
            ..parts.surroundings.clone()
        };
        std::fs::create_dir(&surroundings.directory).expect("the directory belongs to this run");
        let twins: Vec<_> = originals.iter().map(|original| (cluster.count() + original, *original)).collect();
        let engines: Vec<_> = twins.iter().map(|(twin, _)| Engine::new(*twin, surroundings.clone())).collect();
        for ((twin, original), engine) in twins.iter().zip(&engines) {
            cluster.make_twin(*twin, *original, Arc::new(engine.clone()), checks.clone());
        }
        let ledger = Ledger::new(checks, parts.settings().skew_max);
        ledger.skip_tokens(FIRST_TOKEN);
        let random = Arc::new(Random::new(parts.settings().seed, "staging"));
        let endpoint = Endpoint { ledger: ledger.clone(), visits, random, broken_attempts: 0.0, load: None };
        let accepted = surroundings.streams.listen(cluster.outside(), format!("{}:{}", ADDRESS.0, ADDRESS.1));
        cluster.begin(endpoint.serve(accepted));
        let orders = Orders::new(Clients::new(&surroundings, ledger), engines.clone(), cluster.partitions());
        cluster.begin(orders.clone().run());
        let staging = Self { twins, engines, orders };
        cluster.list_each_other(&staging.hosts());
        staging
    }

    pub(super) fn hosts(&self) -> Vec<HostId> {
        self.twins.iter().map(|(twin, _)| *twin).collect()
    }

    /// Gives each twin a snapshot of the volume of its original, which may run.
    pub(super) fn clone_directories(&self, cluster: &mut ControlPlane, parts: &Parts) {
        for ((twin, original), engine) in self.twins.iter().zip(&self.engines) {
            tracing::info!(twin, original, "clone the directories");
            cluster.clone_metadata(*twin, *original);
            engine.put_back(parts.engines[*original].copy());
        }
    }

    /// `abidectl backup restore --replication 1` at `host`, which must be a metadata server.
    pub(super) fn restore(
        &self,
        cluster: &mut ControlPlane,
        parts: &Parts,
        host: HostId,
        id: String,
    ) -> Result<(), Violation> {
        self.hosts().into_iter().for_each(|twin| cluster.start(twin));
        cluster.run_for(STARTED_AFTER)?;
        let request = PlanRestoreRequest { url: parts.surroundings.url(FOLDER), id, ..PlanRestoreRequest::default() };
        let plan = cluster.ctl(host).call(|to| async { SnapshotsClient::new(to).plan_restore(request).await });
        let plan = cluster.ask(plan)?.map_err(|error| Violation(format!("no restore: {}", error.message())))?;
        let documents = plan.documents.into_iter().map(|found| FirstDocument { key: found.key, value: found.value });
        let spec = ProvisionSpec {
            partitions: cluster.partitions().into(),
            replicas: 1,
            documents: documents.collect(),
            ..ProvisionSpec::default()
        };
        cluster.provision(host, spec)
    }
}
