//! Starts the servers for clients, operators and runners: HTTP ingress, Kafka ingress, admin API and dial-in.

use std::sync::Arc;

use abide_access::AccessControl;
use abide_admin::Admin;
use abide_admin_ports::Sql;
use abide_encryption::SecretHeaders;
use abide_ingress_http::{Ingress, IngressOptions};
use abide_ingress_kafka::KafkaIngress;
use abide_listener::{ByteBudget, TcpPort};
use abide_node_member::Engine;
use abide_node_operations::services::admin_operator::AdminOperator;
use abide_node_status::observer::AdminObserver;
use abide_node_status::ports::Port;
use abide_node_status::state::Member;
use abide_query::{QueryEngine, Sources};
use abide_types::Role;

use super::running::Running;
use crate::background::{access, other_clusters};
use crate::listen::dial_in_port::DialInPort;
use crate::listen::listeners::ClientListeners;
use crate::listen::trust;
use crate::options;
use crate::query::cluster_source::ClusterSource;
use crate::query::engine::SqlService;
use crate::query::limits::ClusterLimits;

/// The share of `shutdown-timeout` that the attempts of runners get. The hand-over of leaders may take half of it.
const TUNNEL_DRAIN_SHARE: f64 = 0.25;

/// The servers run until [`Running::clients`] is cancelled.
pub(super) struct ClientServers<'a> {
    pub(super) running: &'a Running,
    pub(super) member: &'a Member,
    pub(super) engine: &'a Engine,
}

/// What the ingress and the admin API share.
#[derive(Clone)]
struct ClientLimits {
    budget: ByteBudget,
    access: Arc<AccessControl>,
    secret_headers: SecretHeaders,
}

impl ClientServers<'_> {
    pub(super) fn start(
        &self,
        access: AccessControl,
        ingress: ClientListeners,
        admin: ClientListeners,
        dial_in: Option<TcpPort>,
    ) {
        // The node port answers SQL queries too, with or without an admin API.
        let sql = self.member.sql.get_or_init(|| self.sql());
        // Both servers share it, because it asks all nodes.
        let observer =
            Arc::new(AdminObserver::new(Arc::clone(&self.running.state), Arc::clone(&self.engine.schema_refresh)));
        let memory = self.running.state.config.ingress.memory_limit;
        let audit = self.running.state.audit.clone();
        let trusted = Arc::clone(&self.running.state.admission.trusted);
        let access = access.with_audit(audit).with_trusted(trusted);
        let stop = self.running.clients.clone();
        let (access, follow) = access::follow(&self.member.metadata, access, stop);
        self.spawn("access", follow);
        self.running.state.access.get_or_init(|| Arc::clone(&access));
        let limits = ClientLimits {
            budget: ByteBudget::new(memory.as_usize()),
            access,
            secret_headers: self.engine.secret_headers.clone(),
        };
        if let Some((listener, router)) = dial_in.zip(self.engine.invoker.runners()) {
            let port = DialInPort {
                holder: Arc::clone(router.holder()),
                access: Arc::clone(&limits.access),
                tls: self.running.state.tls.clone(),
                drain_timeout: self.running.state.config.shutdown_timeout.mul_f64(TUNNEL_DRAIN_SHARE),
            };
            self.spawn("dial-in port", port.serve(listener, self.running.clients.clone()));
        }
        if !ingress.is_empty() {
            self.start_ingress(ingress, Arc::clone(&observer), limits.clone());
        }
        // On workers, because many records then belong to a partition whose leader is on the same node.
        if self.running.state.config.roles.contains(&Role::Worker) {
            self.start_kafka_ingress(limits.secret_headers.clone());
        }
        if !admin.is_empty() {
            self.start_admin(admin, Arc::clone(sql), observer, limits);
        }
    }

    fn start_ingress(&self, listeners: ClientListeners, observer: Arc<AdminObserver>, limits: ClientLimits) {
        let mut ports = self.running.state.ports.iter();
        let admin = ports.find(|bound| bound.port == Port::Admin);
        let admin = admin.and_then(|bound| bound.advertised.parse::<http::Uri>().ok());
        let invoker = Arc::clone(&self.engine.invoker);
        let options = IngressOptions {
            used_slots: Arc::new(move || invoker.used_slots()),
            rate: Arc::clone(&self.running.rate),
            admin_port: admin.and_then(|url| url.port_u16()),
            tracer: self.running.tracer.clone(),
            secret_headers: limits.secret_headers,
            access: limits.access,
            websites: options::websites(&self.running.state, self.member.metadata.clone(), &trust::own_addresses()),
            ..options::ingress(&self.running.state.config)
        };
        if let Some(server) = self.running.state.server.get().cloned() {
            let flag = Arc::clone(&options.is_in_second_cluster);
            let stop = self.running.clients.clone();
            self.spawn("second cluster", other_clusters::watch(server, flag, stop));
        }
        let router = self.engine.processors.router();
        let ingress = Arc::new(Ingress::new(options, router, self.engine.schema.clone(), observer, limits.budget));
        let stop = &self.running.clients;
        if let Some(socket) = listeners.socket {
            let served = Arc::clone(&ingress).serve(socket, None, stop.clone());
            self.spawn("ingress socket", served);
        }
        if let Some(port) = listeners.port {
            let tls = self.running.state.tls.clone();
            self.spawn("ingress port", ingress.serve_port(port, tls, stop.clone()));
        }
    }

    fn start_kafka_ingress(&self, secret_headers: SecretHeaders) {
        let config = &self.running.state.config;
        let tracer = self.running.tracer.clone();
        let ingress = KafkaIngress::new(
            options::kafka(config, tracer, secret_headers),
            self.engine.processors.router(),
            self.engine.schema.clone(),
            self.member.metadata.clone(),
        );
        self.member.kafka.get_or_init(|| ingress.outages());
        let stop = self.running.clients.clone();
        self.spawn("kafka ingress", ingress.run(stop));
    }

    fn start_admin(
        &self,
        listeners: ClientListeners,
        sql: Arc<dyn Sql>,
        observer: Arc<AdminObserver>,
        limits: ClientLimits,
    ) {
        let state = &self.running.state;
        let metrics = state.metrics.get();
        let metrics = metrics.expect("metrics are set before the node joins");
        let admin = Admin::new(
            options::admin(&state.config, &state.ports),
            self.member.metadata.clone(),
            self.engine.processors.router(),
            Arc::clone(&self.engine.invoker),
            self.engine.schema.clone(),
            Arc::clone(metrics),
        )
        .with_budget(limits.budget)
        .with_access(limits.access)
        .with_secret_headers(limits.secret_headers)
        .with_sql(sql)
        .with_observer(observer)
        .with_operator(Arc::new(AdminOperator::new(Arc::clone(state))));
        let stop = &self.running.clients;
        if let Some(socket) = listeners.socket {
            let served = admin.clone().serve(socket, None, stop.clone());
            self.spawn("admin socket", served);
        }
        if let Some(port) = listeners.port {
            let served = admin.serve(port, state.tls.clone(), stop.clone());
            self.spawn("admin port", served);
        }
    }

    /// Runs a server until [`Running::clients`] is cancelled.
    fn spawn(&self, name: &'static str, server: impl Future<Output = ()> + Send + 'static) {
        let stop = self.running.clients.clone();
        let supervised = abide_supervisor::supervise(name, stop, server);
        self.running.client_tasks.spawn(supervised);
    }

    fn sql(&self) -> Arc<dyn Sql> {
        let options = options::queries(&self.running.state.config);
        let router = self.engine.processors.router();
        let sources = Sources {
            partitions: router.clone(),
            schema: self.engine.schema.clone(),
            cluster: Arc::new(ClusterSource(Arc::clone(&self.running.state))),
            limits: Arc::new(ClusterLimits { metadata: self.member.metadata.clone(), partitions: router }),
        };
        Arc::new(SqlService(QueryEngine::new(options, sources)))
    }
}
