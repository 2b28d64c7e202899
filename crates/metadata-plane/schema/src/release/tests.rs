#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use abide_service_protocol::manifest;
use abide_types::{InvocationId, PartitionKey};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::*;
use crate::document::tests::stored;
use crate::{
    Caller, HttpVersion, Limits, Precondition, RuleBook, RuleChange, ServiceChanges, side_effects, update_deployment,
    update_service,
};

const NOW: Timestamp = Timestamp(1000);
const V1: DeploymentId = DeploymentId(1);
const V2: DeploymentId = DeploymentId(2);
const V3: DeploymentId = DeploymentId(3);

type Register = fn(&Schema, Discovered, &RegisterOptions<'_>) -> Result<(Schema, Registered), RegisterError>;

/// An endpoint with handlers such as `S/h`, one for each service. `S/*/h` is that of an object.
fn discovered(id: DeploymentId, handlers: &[&str]) -> Discovered {
    let services = handlers.iter().map(|path| {
        let (service, handler) = path.split_once('/').unwrap();
        let (ty, handler) = handler.strip_prefix("*/").map_or(("SERVICE", handler), |name| ("VIRTUAL_OBJECT", name));
        json!({"name": service, "ty": ty, "handlers": [{"name": handler}]})
    });
    let services: Vec<_> = services.collect();
    let body =
        json!({"protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 7, "services": services});
    let manifest = manifest::read(manifest::Response {
        content_type: Some("application/vnd.restate.endpointmanifest.v4+json"),
        server: None,
        body: body.to_string().as_bytes(),
    });
    Discovered {
        uri: format!("http://v{}/", id.0),
        role: None,
        id_token: None,
        additional_headers: Default::default(),
        metadata: Default::default(),
        http_version: HttpVersion::Http2,
        requests: Default::default(),
        sdk_version: None,
        manifest: manifest.unwrap(),
    }
}

fn try_add(schema: &Schema, id: DeploymentId, how: Register, handlers: &[&str]) -> Result<Schema, RegisterError> {
    let options = RegisterOptions { id, at: NOW, force: true, breaking: false, routing_headers: &[] };
    Ok(stored(&how(schema, discovered(id, handlers), &options)?.0))
}

fn add(schema: &Schema, id: DeploymentId, how: Register, handlers: &[&str]) -> Schema {
    try_add(schema, id, how, handlers).unwrap()
}

/// `V1` is current, and `V2` on standby.
fn with_standby() -> Schema {
    let schema = add(&Schema::default(), V1, register, &["S/h"]);
    add(&schema, V2, register_standby, &["S/h", "New/h"])
}

fn plan(steps: &[u8]) -> RampPlan {
    RampPlan { steps: steps.to_vec(), every: Duration::from_secs(60), invocations_min: 7 }
}

fn ramping() -> Schema {
    stored(&start_ramp(&with_standby(), V2, &plan(&[5, 50, 100]), NOW).unwrap())
}

/// How many of 1,000 new invocations a deployment gets.
fn share(schema: &Schema, deployment: DeploymentId) -> usize {
    let target = schema.resolve("S", "h").unwrap().target(None);
    let ids = (0..1000_u128).map(|number| InvocationId::new(PartitionKey(0), number.to_be_bytes()));
    ids.filter(|id| schema.deployment_for(id, &target, Caller::Released) == Some(deployment)).count()
}

#[test]
fn a_deployment_on_standby_gets_nothing_until_it_is_promoted() {
    let schema = with_standby();
    assert_eq!(share(&schema, V1), 1000);
    assert!(schema.service("New").is_err() && schema.is_standby(V2, "New"));
    let promoted = stored(&promote(&schema, V2, NOW).unwrap());
    assert_eq!(share(&promoted, V2), 1000);
    assert!(promoted.service("New").is_ok() && !promoted.is_standby(V2, "New"));
    assert_eq!(promote(&promoted, V2, Timestamp(2000)).unwrap(), promoted);
    assert_eq!(share(&promote(&promoted, V1, NOW).unwrap(), V1), 1000);
}

#[test]
fn each_rollback_goes_back_further_and_keeps_new_services() {
    let schema = promote(&with_standby(), V2, NOW).unwrap();
    let schema = add(&schema, V3, register, &["S/h"]);
    let schema = stored(&roll_back(&schema, V3, NOW, "").unwrap());
    assert_eq!(share(&schema, V2), 1000);
    let schema = roll_back(&schema, V2, NOW, "").unwrap();
    assert_eq!(share(&schema, V1), 1000);
    assert_eq!(schema.service("New").unwrap().deployment, V2);
    assert_eq!(roll_back(&schema, V2, NOW, "").unwrap(), schema);
    assert_eq!(roll_back(&schema, V1, NOW, ""), Err(TrafficError::NoEarlier(V1)));
    assert_eq!(share(&add(&schema, V3, register, &["S/h"]), V3), 1000);
}

#[test]
fn no_change_of_the_traffic_publishes_a_private_service() {
    let hide = ServiceChanges { public: Some(false), ..ServiceChanges::default() };
    let hidden = |schema: &Schema| update_service(schema, "S", &hide).unwrap();
    let promoted = promote(&hidden(&with_standby()), V2, NOW).unwrap();
    let current = hidden(&promote(&with_standby(), V2, NOW).unwrap());
    let rolled_back = roll_back(&current, V2, NOW, "").unwrap();
    for (schema, deployment) in [(promoted, V2), (rolled_back, V1)] {
        let handler = schema.resolve("S", "h").unwrap();
        assert_eq!((handler.deployment, handler.public), (deployment, false));
    }
}

#[test]
fn a_ramp_ends_with_the_promotion() {
    let schema = ramping();
    assert!((30..70).contains(&share(&schema, V2)));
    assert_eq!(schema.service("New").unwrap().deployment, V2);
    let schema = stored(&advance_ramp(&schema, V2, NOW, "").unwrap());
    assert!((450..550).contains(&share(&schema, V2)));
    let schema = advance_ramp(&schema, V2, NOW, "").unwrap();
    assert_eq!((share(&schema, V2), schema.ramp(V2)), (1000, None));
    let kinds: Vec<_> = schema.releases().iter().map(|release| release.kind).collect();
    assert_eq!(kinds, [ReleaseKind::RampStarted, ReleaseKind::Promoted]);
}

#[test]
fn other_changes_of_its_services_end_a_ramp() {
    let schema = ramping();
    for ended in [
        add(&schema, V3, register, &["S/h"]),
        add(&schema, V1, register, &["S/h"]),
        update_deployment(&schema, V1, discovered(V1, &["S/h"]), true).unwrap(),
        update_deployment(&schema, V2, discovered(V3, &["S/h"]), false).unwrap(),
        promote(&schema, V1, NOW).unwrap(),
        roll_back(&schema, V2, NOW, "").unwrap(),
    ] {
        assert_eq!((share(&ended, V2), ended.ramp(V2)), (0, None));
    }
    assert_eq!(schema.without_deployment(V1).unwrap().ramp(V2), None);
    for unrelated in [add(&schema, V3, register, &["Other/h"]), add(&schema, V3, register_standby, &["S/h"])] {
        assert_eq!(unrelated.ramp(V2), schema.ramp(V2));
    }
}

#[test]
fn invalid_changes_are_refused() {
    let ramp = |schema: &Schema, id, steps: &[u8]| start_ramp(schema, id, &plan(steps), Timestamp(2000)).unwrap_err();
    for steps in [&[][..], &[0, 5], &[5, 5], &[25, 5], &[101]] {
        assert_eq!(ramp(&with_standby(), V2, steps), TrafficError::Steps);
    }
    assert_eq!(ramp(&with_standby(), V1, &[5]), TrafficError::NoOther(V1));
    assert_eq!(ramp(&with_standby(), V3, &[5]), TrafficError::NotFound(V3));
    let lacking = add(&with_standby(), V3, register_standby, &["S/other"]);
    assert_eq!(ramp(&lacking, V3, &[5]), TrafficError::LacksHandler(V3, "S/h".to_owned()));
    let second = add(&ramping(), V3, register_standby, &["S/h"]);
    assert!(matches!(ramp(&second, V3, &[5]), TrafficError::Ramping { candidate: V2, .. }));
    for id in [V1, V2] {
        let replaced = try_add(&ramping(), id, register_standby, &["S/h"]);
        assert_eq!(replaced, Err(RegisterError::HasTraffic(id)));
    }
}

/// Where a call of a handler of `S` runs that a handler at `caller` makes.
fn callee(schema: &Schema, caller: DeploymentId, handler: &str) -> Option<DeploymentId> {
    let resolved = schema.resolve_call(caller, "S", handler).ok()?;
    let target = resolved.target(resolved.service_kind.is_keyed().then(String::new));
    let caller = if schema.is_unreleased(caller, "S") { Caller::Standby(caller) } else { Caller::Released };
    schema.deployment_for(&InvocationId::new(PartitionKey(0), [0; 16]), &target, caller)
}

#[test]
fn a_dropped_handler_runs_where_it_was_released() {
    let schema = add(&Schema::default(), V1, register, &["S/old"]);
    let schema = add(&schema, V2, register, &["S/new"]);
    assert_eq!(callee(&schema, V2, "old"), Some(V1));
    let mut schema = roll_back(&schema, V2, NOW, "").unwrap();
    schema = add(&schema, V3, register_standby, &["S/new"]);
    // The rollback leaves the history of recent releases.
    for other in (10..70).map(DeploymentId) {
        schema = promote(&add(&schema, other, register_standby, &["Other/h"]), other, NOW).unwrap();
    }
    assert_eq!(schema.releases().len(), 51);
    assert_eq!([V1, V2].map(|caller| callee(&schema, caller, "new")), [Some(V2); 2]);
    assert!(schema.resolve("S", "new").is_err());
}

#[test]
fn only_its_own_invocations_reach_an_unreleased_deployment() {
    let schema = add(&Schema::default(), V1, register, &["Other/h"]);
    let schema = add(&schema, V2, register_standby, &["S/h"]);
    assert_eq!([V1, V2].map(|caller| callee(&schema, caller, "h")), [None, Some(V2)]);
    let grown = update_deployment(&schema, V2, discovered(V2, &["S/h", "Other/h"]), true).unwrap();
    assert!(grown.is_current(V1, "Other"));
}

#[test]
fn a_dropped_handler_runs_on_an_unreleased_deployment_only_for_its_own_calls() {
    let schema = add(&Schema::default(), V1, register, &["S/old"]);
    let target = schema.resolve("S", "old").unwrap().target(None);
    let id = InvocationId::new(PartitionKey(0), [0; 16]);
    let schema = add(&schema, V1, register, &["S/new"]);
    let schema = add(&schema, V2, register_standby, &["S/old"]);
    let schema = add(&schema, V3, register_standby, &["S/old"]);
    for (caller, expected) in [(Caller::Released, V1), (Caller::Standby(V2), V2), (Caller::Standby(V3), V3)] {
        assert_eq!(schema.deployment_for(&id, &target, caller), Some(expected), "{caller:?}");
    }

    let slow_clock = Timestamp(NOW.0 - 1);
    let promoted = promote(&schema, V2, slow_clock).unwrap();
    let rolled_back = roll_back(&promoted, V2, slow_clock, "").unwrap();
    assert_eq!(rolled_back.deployment_for(&id, &target, Caller::Released), Some(V2));

    let later =
        RegisterOptions { id: V2, at: Timestamp(NOW.0 + 1), force: true, breaking: false, routing_headers: &[] };
    let (replaced, _) = register_standby(&rolled_back, discovered(V2, &["S/old"]), &later).unwrap();
    assert_eq!(replaced.deployment_for(&id, &target, Caller::Released), Some(V1));
}

#[test]
fn calls_keep_the_type_of_service_that_their_caller_knows() {
    let schema = add(&Schema::default(), V1, register, &["S/*/h"]);
    let schema = add(&schema, V2, register, &["S/h"]);
    assert_eq!([V1, V2].map(|caller| callee(&schema, caller, "h")), [Some(V1), Some(V2)]);
}

#[test]
fn a_deployment_is_withdrawn_while_its_traffic_is_back_at_an_earlier_one() {
    let of_v2 = |names: &[&str]| names.iter().map(|name| (V2, (*name).to_owned())).collect();
    let promoted = promote(&with_standby(), V2, NOW).unwrap();
    for schema in [&with_standby(), &ramping(), &promoted] {
        assert_eq!(schema.withdrawn(), of_v2(&[]));
    }
    // No earlier deployment has the service `New`, so it stays.
    let rolled_back = roll_back(&ramping(), V2, NOW, "").unwrap();
    assert_eq!(rolled_back.withdrawn(), of_v2(&["S"]));
    let taken_back = promote(&ramping(), V1, NOW).unwrap();
    assert_eq!(taken_back.withdrawn(), of_v2(&["S"]));
    let deleted = rolled_back.without_deployment(V2).unwrap();
    assert_eq!(deleted.withdrawn(), of_v2(&["New", "S"]));
    let released_again = promote(&rolled_back, V2, NOW).unwrap();
    assert_eq!(released_again.withdrawn(), of_v2(&[]));
}

#[test]
fn a_pause_of_either_side_or_of_a_handler_holds_a_ramp() {
    let pause = |subject: &str, paused, closed_until| {
        let change = RuleChange {
            pattern: subject.parse().unwrap(),
            limits: Limits { paused, closed_until, ..Limits::default() },
            description: None,
            disabled: false,
            precondition: Precondition::None,
        };
        let rules = RuleBook::default().with(&[change], NOW).unwrap();
        rules.pause_of_ramp(&ramping(), V2, NOW)
    };
    let [current, candidate, other] = [V1, V2, V3].map(|id| format!("deployment:{id}"));
    for subject in [&current, &candidate, "service:S", "service:S/h", "service:New"] {
        assert!(pause(subject, true, None).is_some(), "{subject}");
        assert!(pause(subject, false, Some(NOW.0 + 1)).is_some(), "{subject}");
        assert_eq!(pause(subject, false, Some(NOW.0)), None, "{subject}");
    }
    for subject in [&other, "service:Other", "tenant-1"] {
        assert_eq!(pause(subject, true, None), None, "{subject}");
    }
}

#[test]
fn a_removal_does_not_revive_an_expiry_of_state() {
    let expire = |schema: &Schema, after| {
        let changes = ServiceChanges { state_retention: Some(after), ..ServiceChanges::default() };
        update_service(schema, "S", &changes).unwrap()
    };
    let schema = expire(&add(&Schema::default(), V1, register, &["S/*/h"]), Some(Duration::from_secs(20)));
    let schema = expire(&add(&schema, V2, register, &["S/*/h"]), None);
    assert_eq!(schema.without_deployment(V2).unwrap().service("S").unwrap().state_limits.expiry, None);
}

#[test]
fn no_sequence_of_releases_revives_a_setting_or_drops_one_silently() {
    for seed in 0..200 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut schema = Schema::default();
        // What the operator has set last, for as long as any deployment has the service.
        let mut streams = None;
        for at in (0..40).map(Timestamp) {
            let place = format!("seed {seed}, step {}", at.0);
            if random.random_bool(0.4)
                && let Ok(changed) = update_service(&schema, "S", &random_settings(&mut random, at))
            {
                streams = Some(changed.service("S").unwrap().streams);
                schema = changed;
            }
            let id = DeploymentId(random.random_range(1..=4));
            let offers = [["S/*/h"], ["S/*/h"], ["S/*/h"], ["S/*/h"], ["S/h"], ["Other/h"]];
            let handlers = &offers[random.random_range(0..offers.len())];
            let action = random.random_range(0..8_u8);
            let next = match action {
                0 => try_add(&schema, id, register, handlers).ok(),
                1 => update_deployment(&schema, id, discovered(id, handlers), true).ok(),
                2 => try_add(&schema, id, register_standby, handlers).ok(),
                3 => start_ramp(&schema, id, &plan(&[5, 100]), at).ok(),
                4 => advance_ramp(&schema, schema.ramps().next().map_or(id, |(candidate, _)| candidate), at, "").ok(),
                5 => promote(&schema, id, at).ok(),
                6 => roll_back(&schema, id, at, "").ok(),
                _ => schema.without_deployment(id),
            };
            let Some(next) = next else { continue };
            check_settings(&schema, &next, &place);
            streams = streams.filter(|_| next.deployments().any(|deployment| deployment.services.contains_key("S")));
            if let Ok(service) = next.service("S") {
                assert_eq!(service.streams, streams.unwrap_or_default(), "{place}");
            }
            schema = next;
        }
    }
}

fn random_settings(random: &mut SmallRng, at: Timestamp) -> ServiceChanges {
    let time = Duration::from_secs(1 + at.0);
    ServiceChanges {
        public: Some(random.random_bool(0.5)),
        journal_retention: random.random_bool(0.5).then_some(time),
        abort_timeout: random.random_bool(0.5).then_some(time),
        state_retention: Some(random.random_bool(0.5).then_some(time)),
        state_size_limit: Some(random.random_bool(0.5).then_some(1 + at.0)),
        streams: Some(random.random_bool(0.5)),
        stream_retention: Some(time),
        at,
        ..ServiceChanges::default()
    }
}

/// Checks what a change of deployments has done to the settings of `S`.
fn check_settings(before: &Schema, after: &Schema, place: &str) {
    let said = side_effects(before, after).into_iter().find(|line| line.starts_with("S: ")).unwrap_or_default();
    let old = before.service("S").ok();
    let new = after.service("S").ok();
    let [old_expiry, new_expiry] = [old, new].map(|service| service.and_then(|service| service.state_limits.expiry));
    // Any other expiry would cover a time in which no uses were recorded.
    assert!(new_expiry.is_none() || new_expiry == old_expiry, "{place}");
    assert_eq!(said.contains("state_retention"), new_expiry != old_expiry, "{place}: {said}");
    assert_eq!(said.contains("no deployment"), old.is_some() && new.is_none(), "{place}: {said}");
    let Some((old, new)) = old.zip(new) else { return };
    assert!(old.kind != new.kind || old.state_limits == new.state_limits, "{place}");
    assert_eq!(old.public, new.public, "{place}");
    assert_eq!(old.settings, new.settings, "{place}");
    for (setting, differs) in [
        ("public", old.public != new.public),
        ("state_size_limit", old.state_limits.size_max != new.state_limits.size_max),
        ("journal_retention", old.settings.journal_retention != new.settings.journal_retention),
        ("abort_timeout", old.settings.abort_timeout != new.settings.abort_timeout),
    ] {
        assert_eq!(said.contains(setting), differs, "{place}: {setting} in '{said}'");
    }
}
