//! A schema for tests: a service, a private service, an object, a workflow, a service with an
//! unsupported SDK, and two services whose names are also paths of health checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_schema::{
    Defaults, Deployment, Handler, HttpVersion, InputRules, OutputRule, Overrides, ProtocolType, Schema,
    ServiceDefinition, ServiceRevision, StateLimits,
};
use abide_types::{DeploymentId, HandlerKind, ServiceKind, Timestamp};

fn handler(name: &str, kind: HandlerKind) -> (String, Arc<Handler>) {
    let content_type = "application/json".parse().ok();
    let handler = Handler {
        name: name.to_owned(),
        kind,
        public: None,
        documentation: None,
        metadata: BTreeMap::new(),
        overrides: Overrides::default(),
        input: InputRules::of_manifest(false, content_type, None),
        output: OutputRule::default(),
    };
    (name.to_owned(), Arc::new(handler))
}

fn service(name: &str, kind: ServiceKind, public: bool, handlers: &[(&str, HandlerKind)]) -> (String, ServiceRevision) {
    let service = ServiceDefinition {
        name: name.to_owned(),
        kind,
        public,
        documentation: None,
        metadata: BTreeMap::new(),
        overrides: Overrides::default(),
        state_limits: StateLimits::default(),
        streams: abide_schema::StreamSettings::default(),
        declared: abide_schema::Declared::default(),
        handlers: handlers.iter().map(|(name, kind)| handler(name, *kind)).collect(),
    };
    (name.to_owned(), ServiceRevision::new(1, Arc::new(service)))
}

fn deployment(
    id: u128,
    max_protocol_version: u32,
    services: impl IntoIterator<Item = (String, ServiceRevision)>,
) -> Deployment {
    Deployment {
        id: DeploymentId(id),
        uri: format!("http://endpoint-{id}/"),
        role: None,
        id_token: None,
        protocol_type: ProtocolType::BidiStream,
        http_version: HttpVersion::Http2,
        requests: Default::default(),
        additional_headers: BTreeMap::new(),
        metadata: BTreeMap::new(),
        created_at: Timestamp(0),
        min_protocol_version: 1,
        max_protocol_version,
        sdk_version: None,
        services: services.into_iter().collect(),
    }
}

pub(crate) fn schema() -> Schema {
    use HandlerKind::{Exclusive, Plain, Shared, Workflow};
    let current = [
        service("greeter", ServiceKind::Service, true, &[("greet", Plain), ("send", Plain)]),
        service("priv", ServiceKind::Service, false, &[("hi", Plain)]),
        service("counter", ServiceKind::VirtualObject, true, &[("add", Exclusive), ("get", Shared)]),
        service("wf", ServiceKind::Workflow, true, &[("run", Workflow), ("peek", Shared)]),
        service("health", ServiceKind::Service, true, &[("check", Plain)]),
        service("api", ServiceKind::VirtualObject, true, &[("cluster", Exclusive)]),
    ];
    let old = [service("old", ServiceKind::Service, true, &[("hi", Plain)])];
    Schema::new([deployment(1, 7, current), deployment(2, 4, old)], Defaults::default())
}
