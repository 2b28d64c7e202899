//! The services that the tests of the leader invoke.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_schema::{Discovered, HttpVersion, RegisterOptions, Schema, ServiceChanges, register, update_service};
use abide_service_protocol::manifest;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{DeploymentId, Timestamp};

/// One object, whose handlers do not wait for each other. Its state expires after 100 seconds.
pub fn schema() -> Schema {
    schema_at("http://x/")
}

/// Like [`schema`], with a deployment at `uri`.
pub fn schema_at(uri: &str) -> Schema {
    let schema = with_deployment(&Schema::default(), 1, uri);
    let changes = ServiceChanges { state_retention: Some(Some(Duration::from_secs(100))), ..ServiceChanges::default() };
    update_service(&schema, "Clock", &changes).expect("an object")
}

/// Registers the object at a further deployment, which has this `number` as its id.
pub fn with_deployment(schema: &Schema, number: u8, uri: &str) -> Schema {
    let body = r#"{"protocolMode":"BIDI_STREAM","minProtocolVersion":5,"maxProtocolVersion":7,"services":[
        {"name":"Clock","ty":"VIRTUAL_OBJECT","handlers":[{"name":"tick","ty":"SHARED"}]}]}"#;
    let manifest = manifest::read(manifest::Response {
        content_type: Some("application/vnd.restate.endpointmanifest.v4+json"),
        server: None,
        body: body.as_bytes(),
    });
    let discovered = Discovered {
        requests: Default::default(),
        uri: uri.to_owned(),
        role: None,
        id_token: None,
        additional_headers: BTreeMap::new(),
        metadata: BTreeMap::new(),
        http_version: HttpVersion::Http2,
        sdk_version: None,
        manifest: manifest.expect("a valid manifest"),
    };
    let options = RegisterOptions {
        id: DeploymentId(number.into()),
        at: Timestamp(number.into()),
        force: false,
        breaking: false,
        routing_headers: &[],
    };
    register(schema, discovered, &options).expect("a valid deployment").0
}

/// The command that gives an object state.
pub fn state_of(key: &str) -> Kind {
    Kind::MutateState(state::MutateState {
        service: "Clock".to_owned(),
        key: key.to_owned(),
        entries: vec![state::StateEntry::default()],
        service_kind: state::ServiceKind::VirtualObject.into(),
        ..Default::default()
    })
}
