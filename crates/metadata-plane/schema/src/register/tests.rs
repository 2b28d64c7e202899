#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::document::tests::stored_inline;
use crate::{Defaults, ResolveError};
use expect_test::{Expect, expect};
use serde_json::json;

fn manifest(services: Value) -> Manifest {
    let body = json!({
        "protocolMode": "BIDI_STREAM",
        "minProtocolVersion": 5,
        "maxProtocolVersion": 7,
        "services": services,
    });
    manifest::read(manifest::Response {
        content_type: Some("application/vnd.restate.endpointmanifest.v4+json"),
        server: None,
        body: body.to_string().as_bytes(),
    })
    .unwrap()
}

pub(crate) fn endpoint(uri: &str, services: Value) -> Discovered {
    Discovered {
        uri: uri.to_owned(),
        role: None,
        id_token: None,
        additional_headers: BTreeMap::new(),
        metadata: BTreeMap::new(),
        http_version: HttpVersion::Http2,
        requests: Default::default(),
        sdk_version: Some("sdk/1".to_owned()),
        manifest: manifest(services),
    }
}

fn object(name: &str, ty: &str) -> Value {
    json!({"name": name, "ty": ty, "handlers": [{"name": "go"}]})
}

pub(crate) fn options(id: u128) -> RegisterOptions<'static> {
    RegisterOptions {
        id: DeploymentId(id),
        at: Timestamp(id as u64),
        force: false,
        breaking: false,
        routing_headers: &[],
    }
}

/// Service, revision and deployment of all latest revisions.
fn latest(schema: &Schema) -> String {
    schema.services().map(|view| format!("{} r{} at {}\n", view.name, view.revision, view.deployment.0)).collect()
}

fn check(schema: &Schema, expected: Expect) {
    expected.assert_eq(&latest(schema));
}

#[test]
fn a_new_address_gets_the_next_revisions_and_keeps_missing_services() {
    let schema = Schema::default();
    let both = json!([object("a", "SERVICE"), object("b", "SERVICE")]);
    let (schema, done) = register(&schema, endpoint("http://x/", both), &options(1)).unwrap();
    assert_eq!(done, Registered::Created(DeploymentId(1)));
    let one = json!([object("a", "SERVICE")]);
    let (schema, _) = register(&schema, endpoint("http://y/", one), &options(2)).unwrap();
    check(
        &schema,
        expect![[r#"
        a r2 at 2
        b r1 at 1
    "#]],
    );
    let schema = schema.without_deployment(DeploymentId(2)).unwrap();
    check(
        &schema,
        expect![[r#"
        a r1 at 1
        b r1 at 1
    "#]],
    );
    let schema = schema.without_deployment(DeploymentId(1)).unwrap();
    check(&schema, expect![[""]]);
    assert_eq!(schema.without_deployment(DeploymentId(1)), None);
}

#[test]
fn registering_a_known_address_requires_force() {
    let one = || endpoint("http://x/", json!([object("a", "SERVICE")]));
    let (first, _) = register(&Schema::default(), one(), &options(1)).unwrap();
    let (same, done) = register(&first, one(), &options(2)).unwrap();
    assert_eq!(done, Registered::Unchanged(DeploymentId(1)));
    assert_eq!(same, first);
    let force = RegisterOptions { force: true, ..options(2) };
    let (next, done) = register(&first, one(), &force).unwrap();
    assert_eq!(done, Registered::Replaced(DeploymentId(1)));
    assert_eq!(next.deployment(DeploymentId(1)).unwrap().created_at, Timestamp(2));
    check(
        &next,
        expect![[r#"
        a r2 at 1
    "#]],
    );
}

#[test]
fn routing_headers_distinguish_deployments_at_the_same_address() {
    let with = |tenant: &str| Discovered {
        additional_headers: BTreeMap::from([("x-tenant".to_owned(), tenant.to_owned())]),
        ..endpoint("http://x/", json!([object("a", "SERVICE")]))
    };
    let routing_headers = ["x-tenant".to_owned()];
    let by_header = |id| RegisterOptions { routing_headers: &routing_headers, ..options(id) };
    let (schema, _) = register(&Schema::default(), with("1"), &by_header(1)).unwrap();
    let (_, done) = register(&schema, with("2"), &by_header(2)).unwrap();
    assert_eq!(done, Registered::Created(DeploymentId(2)));
    let (_, done) = register(&schema, with("2"), &options(2)).unwrap();
    assert_eq!(done, Registered::Unchanged(DeploymentId(1)));
}

#[test]
fn changing_the_kind_of_a_service_requires_breaking() {
    let (schema, _) =
        register(&Schema::default(), endpoint("http://x/", json!([object("a", "VIRTUAL_OBJECT")])), &options(1))
            .unwrap();
    let changed = || endpoint("http://y/", json!([object("a", "SERVICE")]));
    let error = register(&schema, changed(), &options(2)).unwrap_err();
    assert_eq!(error, RegisterError::KindChanged("a".to_owned()));
    assert_eq!(error.code().map(ErrorCode::as_str), Some("META0006"));
    let breaking = RegisterOptions { breaking: true, ..options(2) };
    let (schema, _) = register(&schema, changed(), &breaking).unwrap();
    assert_eq!(schema.service("a").unwrap().kind, ServiceKind::Service);
}

#[test]
fn invalid_content_types_and_schemas_are_rejected() {
    let with = |handler: Value| {
        let service = json!([{"name": "a", "ty": "SERVICE", "handlers": [handler]}]);
        register(&Schema::default(), endpoint("http://x/", service), &options(1))
            .map(|_| ())
            .map_err(|error| error.to_string())
    };
    let refused = with(json!({"name": "h", "input": {"contentType": "*/json"}}));
    assert!(refused.unwrap_err().starts_with("a/h: invalid content type '*/json'"));
    let external = json!({"properties": {"x": {"$ref": "http://elsewhere/y"}}});
    let refused = with(json!({"name": "h", "output": {"jsonSchema": external}}));
    assert_eq!(refused.unwrap_err(), "a/h: invalid JSON schema of the output: a $ref must refer to the same schema");
    assert!(with(json!({"name": "h", "input": {"jsonSchema": {"$ref": "#/x"}}})).is_ok());
    assert!(with(json!({"name": "h", "input": {"jsonSchema": 7}})).is_err());
    for (schema, good) in [
        (json!({"type": "strange"}), false),
        (json!({"type": ["string", "null"]}), true),
        (json!({"type": ["string", 1]}), false),
        (json!({"items": {"type": "strange"}}), false),
        (json!({"anyOf": [{"type": "strange"}]}), false),
        (json!({"properties": {"type": {"type": "string"}, "enum": {"type": "strange"}}}), false),
        (json!({"properties": {"type": {"type": "string"}}, "$defs": {"$ref": {}}}), true),
        (json!({"const": {"type": "strange"}, "examples": [{"$ref": "http://x/"}]}), true),
    ] {
        let text = schema.to_string();
        let handler = json!({"name": "h", "input": {"jsonSchema": schema}});
        assert_eq!(with(handler).is_ok(), good, "{text}");
    }
    // Unknown content types are passed through.
    assert!(with(json!({"name": "h", "output": {"contentType": "jason"}})).is_ok());
    assert!(with(json!({"name": "h", "output": {"contentType": "a/b\n"}})).is_err());
}

#[test]
fn handlers_are_resolved_at_the_latest_or_pinned_deployment() {
    let with = |millis: u64| {
        json!([{"name": "a", "ty": "WORKFLOW", "ingressPrivate": false, "journalRetention": 5000,
        "handlers": [
            {"name": "run", "ty": "WORKFLOW", "workflowCompletionRetention": millis},
            {"name": "peek", "ty": "SHARED", "ingressPrivate": true, "retryPolicyMaxAttempts": 3},
        ]}])
    };
    let (schema, _) = register(&Schema::default(), endpoint("http://x/", with(1000)), &options(1)).unwrap();
    let (schema, _) = register(&schema, endpoint("http://y/", with(9000)), &options(2)).unwrap();
    let run = schema.resolve("a", "run").unwrap();
    assert_eq!((run.deployment, run.revision, run.public), (DeploymentId(2), 2, true));
    assert_eq!(run.retention(false).completion, Duration::from_secs(9));
    assert_eq!(run.retention(false).journal, Duration::from_secs(5));
    let old = schema.resolve_at(DeploymentId(1), "a", "run").unwrap();
    assert_eq!(old.retention(false).completion, Duration::from_secs(1));
    let peek = schema.resolve("a", "peek").unwrap();
    assert!(!peek.public);
    assert_eq!(peek.settings.retry.max_attempts, Some(3));
    assert!(matches!(schema.resolve("b", "run"), Err(ResolveError::ServiceNotFound(_))));
    assert!(matches!(schema.resolve("a", "no"), Err(ResolveError::HandlerNotFound { .. })));
}

#[test]
fn changes_by_operators_apply_at_once_and_outlast_a_registration() {
    let services = || {
        json!([object("a", "VIRTUAL_OBJECT"), {"name": "w", "ty": "WORKFLOW", "handlers": [
            {"name": "run", "ty": "WORKFLOW", "workflowCompletionRetention": 1000}]}])
    };
    let (schema, _) = register(&Schema::default(), endpoint("http://x/", services()), &options(1)).unwrap();
    let changes = ServiceChanges {
        public: Some(false),
        abort_timeout: Some(Duration::from_secs(7)),
        ..ServiceChanges::default()
    };
    let changed = update_service(&schema, "a", &changes).unwrap();
    let handler = changed.resolve("a", "go").unwrap();
    assert!(!handler.public);
    assert_eq!(handler.settings.abort_timeout, Duration::from_secs(7));
    assert_eq!(handler.revision, 1);
    let force = RegisterOptions { force: true, ..options(2) };
    let (again, _) = register(&changed, endpoint("http://x/", services()), &force).unwrap();
    assert!(!again.resolve("a", "go").unwrap().public);

    let longer =
        ServiceChanges { workflow_completion_retention: Some(Duration::from_secs(60)), ..ServiceChanges::default() };
    let error = update_service(&schema, "a", &longer).unwrap_err();
    let text = "modifying retention time for service type VirtualObject is unsupported";
    assert_eq!(error.to_string(), text);
    let changed = update_service(&schema, "w", &longer).unwrap();
    let run = changed.resolve("w", "run").unwrap();
    assert_eq!(run.retention(false).completion, Duration::from_secs(60));
    assert!(update_service(&schema, "none", &longer).is_err());
}

#[test]
fn limits_for_state_stay_when_a_service_is_registered_again() {
    let services = || json!([object("a", "VIRTUAL_OBJECT"), object("s", "SERVICE")]);
    let register_at = |schema: &Schema, uri, id| {
        let registered = register(schema, endpoint(uri, services()), &options(id));
        registered.unwrap().0
    };
    let schema = register_at(&Schema::default(), "http://x/", 1);
    let day = Duration::from_secs(24 * 60 * 60);
    let changes = |retention, size, at| ServiceChanges {
        state_retention: retention,
        state_size_limit: size,
        at: Timestamp(at),
        ..ServiceChanges::default()
    };
    let limited = update_service(&schema, "a", &changes(Some(Some(day)), Some(Some(100)), 5));
    let longer = update_service(&limited.unwrap(), "a", &changes(Some(Some(2 * day)), None, 9));
    let again = register_at(&longer.unwrap(), "http://y/", 2);
    let stored = Schema::from_json(&again.to_json(), Defaults::default()).unwrap();
    let expected =
        StateLimits { expiry: Some(StateExpiry { after: 2 * day, since: Timestamp(5) }), size_max: Some(100) };
    assert_eq!(stored.service("a").unwrap().state_limits, expected);

    let unlimited = update_service(&again, "a", &changes(Some(None), Some(None), 10)).unwrap();
    assert_eq!(unlimited.service("a").unwrap().state_limits, StateLimits::default());
    assert!(update_service(&schema, "s", &changes(None, Some(Some(1)), 1)).is_err());
}

#[test]
fn updating_a_deployment_keeps_its_recorded_services() {
    let (schema, _) =
        register(&Schema::default(), endpoint("http://x/", json!([object("a", "SERVICE")])), &options(1)).unwrap();
    let moved = || endpoint("http://y/", json!([object("a", "SERVICE"), object("b", "SERVICE")]));
    let id = DeploymentId(1);
    let kept = update_deployment(&schema, id, moved(), false).unwrap();
    assert_eq!(kept.deployment(id).unwrap().uri, "http://y/");
    check(
        &kept,
        expect![[r#"
        a r1 at 1
    "#]],
    );
    let replaced = update_deployment(&schema, id, moved(), true).unwrap();
    check(
        &replaced,
        expect![[r#"
        a r1 at 1
        b r1 at 1
    "#]],
    );
    // New requests keep their deployment, even though one service is offered again and another
    // changes its kind.
    let (newer, _) = register(&replaced, endpoint("http://z/", json!([object("c", "SERVICE")])), &options(2)).unwrap();
    let back = endpoint("http://z/", json!([object("a", "VIRTUAL_OBJECT"), object("c", "SERVICE")]));
    let back = update_deployment(&newer, id, back, true).unwrap();
    check(
        &back,
        expect![[r#"
        a r1 at 1
        c r1 at 2
    "#]],
    );
    // The newer of two deployments at the same address is used.
    let at_z = back.deployment_at("http://z/", &BTreeMap::new(), &[]);
    assert_eq!(at_z.unwrap().id, DeploymentId(2));
    let mut other = moved();
    other.manifest.protocol_min = 6;
    let error = update_deployment(&schema, id, other, false).unwrap_err();
    assert_eq!(error.code().map(ErrorCode::as_str), Some("META0016"));
    let missing = update_deployment(&schema, DeploymentId(9), moved(), false);
    assert!(matches!(missing, Err(UpdateDeploymentError::NotFound(_))));
}

#[test]
fn overwriting_a_later_deployment_takes_no_service_from_an_earlier_one() {
    let at_x = endpoint("http://x/", json!([object("a", "SERVICE")]));
    let (schema, _) = register(&Schema::default(), at_x, &options(1)).unwrap();
    let (schema, _) = register(&schema, endpoint("http://y/", json!([object("b", "SERVICE")])), &options(2)).unwrap();
    let grown = endpoint("http://y/", json!([object("a", "SERVICE"), object("b", "SERVICE")]));
    let schema = update_deployment(&schema, DeploymentId(2), grown, true).unwrap();
    assert_eq!(schema.service("a").unwrap().deployment, DeploymentId(1));
    let remaining = schema.without_deployment(DeploymentId(1)).unwrap();
    assert_eq!(remaining.service("a").unwrap().deployment, DeploymentId(2));
}

#[test]
fn documents_are_decoded_and_unknown_formats_rejected() {
    let services = json!([{
        "name": "a", "ty": "VIRTUAL_OBJECT", "documentation": "doc", "metadata": {"k": "v"},
        "inactivityTimeout": 1, "retryPolicyExponentiationFactor": 1.5, "retryPolicyOnMaxAttempts": "KILL",
        "handlers": [
            {"name": "go", "input": {"required": true, "contentType": "application/json", "jsonSchema": {"type": "object"}}},
            {"name": "see", "ty": "SHARED", "ingressPrivate": true, "enableLazyState": true,
             "eagerStateKeysWhitelist": ["k"], "preemptable": false, "output": {}},
        ],
    }]);
    let (schema, _) = register(&Schema::default(), endpoint("http://x/", services), &options(1)).unwrap();
    let json = schema.to_json();
    let read = Schema::from_json(&json, Defaults::default()).unwrap();
    assert_eq!(read, schema);
    let preemptable = |handler| read.resolve("a", handler).unwrap().settings.preemptable;
    assert_eq!((preemptable("go"), preemptable("see")), (true, false));
    assert_eq!(read.to_json(), json);
    stored_inline(&schema, 1);
    assert_eq!(Schema::from_json(b"", Defaults::default()).unwrap(), Schema::default());
    let newer = Schema::from_json(br#"{"format":6,"else":1}"#, Defaults::default());
    assert!(newer.unwrap_err().to_string().contains("format 6"));
    for bad in ["{", "{}", r#"{"format":1}"#, r#"{"format":1,"deployments":[{}]}"#] {
        assert!(Schema::from_json(bad.as_bytes(), Defaults::default()).is_err(), "{bad}");
    }
}

/// Nodes of other versions read the stored document, so a change of these bytes is a change of the
/// format.
#[test]
fn the_stored_format_is_pinned() {
    let services = json!([{"name": "a", "ty": "WORKFLOW", "retryPolicyMaxAttempts": 3, "handlers": [
        {"name": "run", "ty": "WORKFLOW", "workflowCompletionRetention": 1000, "output": {}}]}]);
    let (schema, _) = register(&Schema::default(), endpoint("http://x/", services), &options(1)).unwrap();
    let json = String::from_utf8(schema.to_json()).unwrap();
    expect![[r#"{"format":5,"handlers":[{"name":"run","kind":"workflow","workflow_completion_retention_ms":1000,"input":["empty",{"content-type":"*/*"}],"output":{"set_if_empty":false}}],"services":[{"name":"a","kind":"workflow","public":true,"retry_max_attempts":3,"declared":{"workflow_completion_retention_ms":1000},"handlers":[0]}],"deployments":[{"id":"dp_101SZwviYzes2mjOamuMJWw","uri":"http://x/","protocol_type":"bidi-stream","http_version":"2","created_at_ms":1,"min_protocol_version":5,"max_protocol_version":7,"sdk_version":"sdk/1","services":[[0,1]]}]}"#]].assert_eq(&json);
}

#[test]
fn an_ineffective_inactivity_timeout_is_noted() {
    let service = json!([{"name": "a", "ty": "SERVICE", "inactivityTimeout": 5000, "handlers": [
        {"name": "h", "inactivityTimeout": 1000}, {"name": "i"}]}]);
    let mut discovered = endpoint("http://x/", service);
    discovered.manifest.protocol_mode = manifest::ProtocolMode::RequestResponse;
    let (schema, _) = register(&Schema::default(), discovered, &options(1)).unwrap();
    let deployment = schema.deployments().next().unwrap();
    let service = &deployment.services["a"];
    let text = |notes: Vec<crate::Note>| {
        let notes = notes.iter().map(|note| format!("{} {note}", note.code().as_str()));
        notes.collect::<Vec<_>>()
    };
    let defaults = schema.defaults();
    assert_eq!(
        text(service.notes(deployment, defaults)),
        [
            "RT0021 The configured inactivity_timeout 5s will not be applied because the service is exposed in Request/Response mode."
        ]
    );
    assert_eq!(
        text(service.handlers["h"].notes(deployment, defaults)),
        [
            "RT0021 The configured inactivity_timeout 1s will not be applied because the handler is exposed in Request/Response mode."
        ]
    );
    assert!(service.handlers["i"].notes(deployment, defaults).is_empty());

    let mut old = deployment.clone();
    old.min_protocol_version = 1;
    old.max_protocol_version = 4;
    assert_eq!(old.notes()[0].code(), ErrorCode::Rt0020);
}
