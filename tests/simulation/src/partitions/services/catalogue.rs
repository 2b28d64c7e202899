//! The schema and the rules of the simulated services. Start at [`schema`].

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use abide_schema::{
    Defaults, Discovered, HttpVersion, Limits, Precondition, RegisterOptions, RetryPolicy, RuleBook, RuleChange,
    Schema, ServiceChanges, register, register_standby, update_service,
};
use abide_service_protocol::manifest::{self, Response};
use abide_types::{CodeVersion, DeploymentId, Timestamp};
use serde_json::{Value, json};

use crate::partitions::settings::Settings;
use crate::partitions::visits::ATTEMPTS_MAX;

/// Where the endpoint listens.
pub(crate) const ADDRESS: (&str, u16) = ("192.0.2.1", 9080);
/// The deployment of all services but `Limited`.
pub(crate) const FIRST: DeploymentId = DeploymentId(1);
/// Under this path, the endpoint fails all attempts.
pub(crate) const BROKEN: &str = "/broken/";
/// The name under which instances of the endpoint register. `Limited` is called through it.
pub(crate) const REGISTERED_AS: &str = "limited";
/// The name of the runners of `Render`.
pub(crate) const RUNNERS: &str = "render";
/// The content type of a manifest.
pub(crate) const MANIFEST_TYPE: &str = "application/vnd.restate.endpointmanifest.v4+json";
/// How long results of `Receipt` and the state of `Session` are retained.
pub(crate) const RETENTION: Duration = Duration::from_millis(1500);
/// How long `Vote` is retained: too long for a timer, and short enough that it expires when a run skips time.
const VOTE_RETENTION: Duration = Duration::from_secs(3000);
/// The delay after the first failed attempt of `Flaky` and `Doomed`. It doubles twice.
pub(crate) const BACK_OFF: Duration = Duration::from_millis(100);
/// The same for `Patient`, whose back-offs outlast a failover.
pub(crate) const LONG_BACK_OFF: Duration = Duration::from_millis(700);
/// The scope of `Scoped`.
pub(crate) const SCOPE: &str = "tenant";
/// The scope of `Nested`.
pub(crate) const NESTED_SCOPE: &str = "company";
/// The concurrent attempts in this scope, with the same first part of the limit key, and with the same limit key.
pub(crate) const NESTED_CONCURRENCY: [u32; 3] = [3, 2, 1];
/// The concurrent attempts of `Scoped`, and of `Limited`.
pub(crate) const CONCURRENCY: u32 = 2;
/// The starts of `Limited` in a second, and at once.
pub(crate) const RATE: (u32, u32) = (6, 2);

/// Whether the attempts of a service fail until they are used up.
pub(crate) fn always_fails(service: &str) -> bool {
    matches!(service, "Flaky" | "Doomed" | "Patient" | "Climber")
}

/// The two parts of the limit key of the call of `Nested` with this token.
pub(crate) fn limit_key(token: u32) -> [String; 2] {
    [format!("team{}", token / 3 % 2), format!("user{}", token % 2)]
}

/// The registered services.
pub(crate) fn schema(settings: &Settings) -> Schema {
    let defaults = Defaults {
        inactivity_timeout: settings.inactivity_timeout,
        abort_timeout: Duration::from_secs(2),
        // Completed invocations without an idempotency key are deleted during the run.
        journal_retention: Some(RETENTION),
        retry: RetryPolicy {
            initial: Duration::from_millis(20),
            max_interval: Duration::from_millis(500),
            max_attempts: None,
            ..RetryPolicy::default()
        },
        ..Defaults::default()
    };
    let schema = Schema::new([], defaults);
    let uri = format!("http://{}:{}/", ADDRESS.0, ADDRESS.1);
    let schema = with_deployment(&schema, settings, uri, services());
    let uri = format!("registry://{REGISTERED_AS}/");
    let limited = json!([{"name": "Limited", "ty": "SERVICE", "handlers": [{"name": "run"}]}]);
    let schema = with_deployment(&schema, settings, uri, limited);
    // It has a deployment of its own, because a move would reset the count of its attempts.
    let uri = format!("http://{}:{}/climber/", ADDRESS.0, ADDRESS.1);
    let climber = json!([failing("Climber", BACK_OFF, "KILL")]);
    let mut schema = with_deployment(&schema, settings, uri, climber);
    if settings.is_timed {
        let timed = json!([
            {"name": "Steps", "ty": "SERVICE", "handlers": [{"name": "run"}]},
            {"name": "Hot", "ty": "VIRTUAL_OBJECT", "handlers": [{"name": "swap", "ty": "EXCLUSIVE"}]},
        ]);
        schema = with_deployment(&schema, settings, format!("http://{}:{}/timed/", ADDRESS.0, ADDRESS.1), timed);
    }
    if settings.has_runners {
        schema = with_deployment(&schema, settings, format!("connect://{RUNNERS}/"), of_runners());
    }
    if settings.has_deploys {
        schema = with_checkout(&schema, settings, 1);
    }
    let changes = ServiceChanges { state_retention: Some(Some(RETENTION)), ..ServiceChanges::default() };
    let schema = update_service(&schema, "Session", &changes).expect("it is a virtual object");
    let changes = ServiceChanges {
        streams: Some(true),
        // A scenario can skip an hour in the middle of a job.
        stream_retention: Some(Duration::ZERO),
        ..ServiceChanges::default()
    };
    update_service(&schema, "Programs", &changes).expect("it is registered")
}

/// Adds a deployment with the services of the first one, at a path of the endpoint.
pub(crate) fn with_standby(schema: &Schema, settings: &Settings, path: &str) -> (Schema, DeploymentId) {
    let options = options(schema);
    let uri = format!("http://{}:{}/{}{path}", ADDRESS.0, ADDRESS.1, options.id);
    let registered = register_standby(schema, discovered(settings, uri, services()), &options);
    (registered.expect("the address is new").0, options.id)
}

/// Registers `Checkout` with a code version, always at the same address. Version 1 declares none.
pub(crate) fn with_checkout(schema: &Schema, settings: &Settings, version: u32) -> Schema {
    let mut service = json!({"name": "Checkout", "ty": "SERVICE", "handlers": [{"name": "run"}]});
    if version > 1 {
        service["metadata"] = json!({CodeVersion::METADATA_KEY: version.to_string()});
    }
    let uri = format!("http://{}:{}/checkout/", ADDRESS.0, ADDRESS.1);
    let options = RegisterOptions { force: true, ..options(schema) };
    let registered = register(schema, discovered(settings, uri, json!([service])), &options);
    registered.expect("the version is valid").0
}

/// The rules of `Scoped`, `Limited` and `Nested`.
pub(crate) fn rules() -> RuleBook {
    let concurrency = Limits { concurrency: NonZeroU32::new(CONCURRENCY), ..Limits::default() };
    let mut rules = vec![(SCOPE.to_owned(), concurrency.clone())];
    let limits =
        Limits { rate: format!("{}/second", RATE.0).parse().ok(), burst: NonZeroU32::new(RATE.1), ..concurrency };
    rules.push(("service:Limited".to_owned(), limits));
    for (depth, concurrency) in NESTED_CONCURRENCY.into_iter().enumerate() {
        let limits = Limits { concurrency: NonZeroU32::new(concurrency), ..Limits::default() };
        rules.push((NESTED_SCOPE.to_owned() + &"/*".repeat(depth), limits));
    }
    let changes = rules.into_iter().map(|(pattern, limits)| RuleChange {
        pattern: pattern.parse().expect("the pattern is constant"),
        limits,
        description: None,
        disabled: false,
        precondition: Precondition::None,
    });
    let book = RuleBook::default().with(&changes.collect::<Vec<_>>(), Timestamp(0));
    book.expect("the changes have no conditions")
}

/// A service whose invocations end after [`ATTEMPTS_MAX`] failures.
fn failing(name: &str, back_off: Duration, on_max_attempts: &str) -> Value {
    json!({
        "name": name, "ty": "SERVICE", "handlers": [{"name": "run"}],
        "retryPolicyInitialInterval": back_off.as_millis(),
        "retryPolicyMaxInterval": 4 * back_off.as_millis(),
        "retryPolicyMaxAttempts": ATTEMPTS_MAX,
        "retryPolicyOnMaxAttempts": on_max_attempts,
    })
}

/// A repair needs the journals, however long the faults delay it.
const DAY_MS: u64 = 86_400_000;

fn services() -> Value {
    json!([
        {"name": "Programs", "ty": "SERVICE", "handlers": [
            {"name": "run"}, {"name": "undoable"}, {"name": "complete"}, {"name": "tick"}, {"name": "scatter"},
            {"name": "narrate"}, {"name": "refund"}, {"name": "order"}, {"name": "toil"},
        ]},
        {"name": "List", "ty": "VIRTUAL_OBJECT", "handlers": [
            {"name": "append", "ty": "EXCLUSIVE"}, {"name": "items", "ty": "SHARED"},
        ]},
        {"name": "Rental", "ty": "WORKFLOW", "handlers": [{"name": "run", "ty": "WORKFLOW", "journalRetention": DAY_MS}]},
        {"name": "Payment", "ty": "VIRTUAL_OBJECT", "handlers": [{"name": "run", "ty": "EXCLUSIVE", "journalRetention": DAY_MS}]},
        {"name": "Vote", "ty": "WORKFLOW", "handlers": [
            {"name": "run", "ty": "WORKFLOW", "workflowCompletionRetention": VOTE_RETENTION.as_millis()},
            {"name": "cast", "ty": "SHARED"},
        ]},
        {"name": "Receipt", "ty": "WORKFLOW", "handlers": [
            {"name": "run", "ty": "WORKFLOW", "workflowCompletionRetention": RETENTION.as_millis()},
        ]},
        {"name": "Session", "ty": "VIRTUAL_OBJECT", "handlers": [{"name": "touch", "ty": "EXCLUSIVE"}]},
        {"name": "Page", "ty": "VIRTUAL_OBJECT", "handlers": [
            {"name": "edit", "ty": "EXCLUSIVE", "journalRetention": 0}, {"name": "read", "ty": "SHARED"},
        ]},
        {"name": "Scoped", "ty": "SERVICE", "handlers": [{"name": "run"}]},
        {"name": "Nested", "ty": "SERVICE", "handlers": [{"name": "run"}]},
        {"name": "Echo", "ty": "SERVICE", "handlers": [{"name": "run"}]},
        failing("Flaky", BACK_OFF, "PAUSE"),
        failing("Doomed", BACK_OFF, "KILL"),
        failing("Patient", LONG_BACK_OFF, "KILL"),
    ])
}

fn of_runners() -> Value {
    json!([{"name": "Render", "ty": "SERVICE", "handlers": [{"name": "run"}, {"name": "toil"}]}])
}

/// The answer of a runner to a discovery.
pub(crate) fn manifest_of_runners() -> String {
    json!({"protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 7, "services": of_runners()})
        .to_string()
}

fn with_deployment(schema: &Schema, settings: &Settings, uri: String, services: Value) -> Schema {
    let registered = register(schema, discovered(settings, uri, services), &options(schema));
    registered.expect("the services are new").0
}

fn discovered(settings: &Settings, uri: String, services: Value) -> Discovered {
    let mode = if settings.is_bidirectional { "BIDI_STREAM" } else { "REQUEST_RESPONSE" };
    let manifest = json!({
        "protocolMode": mode,
        "minProtocolVersion": 5,
        "maxProtocolVersion": settings.protocol,
        "services": services,
    });
    let manifest = manifest::read(Response {
        content_type: Some(MANIFEST_TYPE),
        server: None,
        body: manifest.to_string().as_bytes(),
    });
    Discovered {
        uri,
        role: None,
        id_token: None,
        additional_headers: BTreeMap::new(),
        metadata: BTreeMap::new(),
        http_version: HttpVersion::Http2,
        requests: Default::default(),
        sdk_version: None,
        manifest: manifest.expect("the manifest is constant"),
    }
}

fn options(schema: &Schema) -> RegisterOptions<'static> {
    RegisterOptions {
        id: DeploymentId(schema.deployments().count() as u128 + 1),
        at: Timestamp(0),
        force: false,
        breaking: false,
        routing_headers: &[],
    }
}
