#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use abide_types::{DeploymentId, Timestamp};
use serde_json::{Value, json};

use super::*;
use crate::document::tests::stored;
use crate::register::tests::{endpoint, options};
use crate::{
    Defaults, Discovered, RampPlan, RegisterOptions, Schema, advance_ramp, caveats, promote, register,
    register_standby, roll_back, start_ramp, update_deployment, update_service,
};

const NOW: Timestamp = Timestamp(1000);
const V1: DeploymentId = DeploymentId(1);
const V2: DeploymentId = DeploymentId(2);
const V3: DeploymentId = DeploymentId(3);

/// A private service, with this many seconds for each timeout and retention.
fn private(seconds: u64) -> Tunables {
    Tunables { private: true, ..public(seconds) }
}

fn public(seconds: u64) -> Tunables {
    let time = Some(Duration::from_secs(seconds));
    Tunables {
        private: false,
        idempotency_retention: time,
        workflow_completion_retention: time,
        journal_retention: time,
        inactivity_timeout: time,
        abort_timeout: time,
    }
}

fn unset() -> Tunables {
    Tunables::default()
}

/// The workflow `W`, whose code declares `settings`. Each version has a new handler.
fn code(id: DeploymentId, settings: Tunables) -> Discovered {
    let millis = |time: Option<Duration>| time.map(|time| time.as_secs() * 1000);
    let retention = millis(settings.workflow_completion_retention);
    let mut handlers = vec![json!({"name": "run", "ty": "WORKFLOW", "workflowCompletionRetention": retention})];
    // A private service cannot have a handler that declares itself public.
    let is_private = (!settings.private).then_some(false);
    for number in 1..=id.0 {
        handlers.push(json!({"name": format!("since{number}"), "ty": "SHARED", "ingressPrivate": is_private}));
    }
    let service = json!({
        "name": "W",
        "ty": "WORKFLOW",
        "ingressPrivate": settings.private,
        "idempotencyRetention": millis(settings.idempotency_retention),
        "journalRetention": millis(settings.journal_retention),
        "inactivityTimeout": millis(settings.inactivity_timeout),
        "abortTimeout": millis(settings.abort_timeout),
        "handlers": handlers,
    });
    endpoint(&format!("http://v{}/", id.0), json!([service]))
}

fn release(schema: &Schema, id: DeploymentId, settings: Tunables) -> Schema {
    let forced = RegisterOptions { force: true, ..options(id.0) };
    stored(&register(schema, code(id, settings), &forced).unwrap().0)
}

fn first(settings: Tunables) -> Schema {
    release(&Schema::default(), V1, settings)
}

fn standby(schema: &Schema, id: DeploymentId, settings: Tunables) -> Schema {
    stored(&register_standby(schema, code(id, settings), &options(id.0)).unwrap().0)
}

fn ramp(schema: &Schema, id: DeploymentId) -> Schema {
    let plan = RampPlan { steps: vec![50, 100], every: Duration::from_secs(60), invocations_min: 1 };
    stored(&start_ramp(schema, id, &plan, NOW).unwrap())
}

fn changes(settings: Tunables) -> ServiceChanges {
    ServiceChanges {
        public: Some(!settings.private),
        idempotency_retention: settings.idempotency_retention,
        workflow_completion_retention: settings.workflow_completion_retention,
        journal_retention: settings.journal_retention,
        inactivity_timeout: settings.inactivity_timeout,
        abort_timeout: settings.abort_timeout,
        ..ServiceChanges::default()
    }
}

fn set(schema: &Schema, settings: Tunables) -> Schema {
    stored(&update_service(schema, "W", &changes(settings)).unwrap())
}

/// The schema after a node of version 0.8.0 has written it.
fn without_declarations(schema: &Schema) -> Schema {
    let mut document: Value = serde_json::from_slice(&schema.to_json()).unwrap();
    for service in document["services"].as_array_mut().unwrap() {
        service.as_object_mut().unwrap().remove("declared").unwrap();
    }
    Schema::from_json(document.to_string().as_bytes(), Defaults::default()).unwrap()
}

fn at(schema: &Schema, id: DeploymentId) -> Tunables {
    schema.deployment(id).unwrap().services["W"].tunables()
}

fn current(schema: &Schema) -> Tunables {
    at(schema, schema.service("W").unwrap().deployment)
}

#[test]
fn the_values_of_an_operator_outlast_each_kind_of_release() {
    for (declared, wanted) in [(unset(), private(7)), (public(3), private(7)), (private(3), public(7))] {
        let one = set(&first(declared), wanted);
        let two = set(&release(&first(declared), V2, declared), wanted);
        let ramping = set(&ramp(&standby(&first(declared), V2, declared), V2), wanted);
        let only_standby = standby(&one, V2, declared).without_deployment(V1).unwrap();
        for (way, schema, id) in [
            ("new deployment", release(&one, V2, declared), V2),
            ("two releases", release(&release(&one, V2, declared), V3, declared), V3),
            ("force", release(&one, V1, declared), V1),
            ("overwrite", update_deployment(&one, V1, code(V2, declared), true).unwrap(), V1),
            ("standby", standby(&one, V2, declared), V2),
            ("promotion", promote(&standby(&one, V2, declared), V2, NOW).unwrap(), V2),
            ("candidate", ramping.clone(), V2),
            ("end of a ramp", advance_ramp(&ramping, V2, NOW, "").unwrap(), V2),
            ("rollback of a ramp", roll_back(&ramping, V2, NOW, "").unwrap(), V1),
            ("rollback", roll_back(&two, V2, NOW, "").unwrap(), V1),
            ("promotion of an older one", promote(&two, V1, NOW).unwrap(), V1),
            ("removal", two.without_deployment(V2).unwrap(), V1),
            ("after a time on standby", release(&only_standby, V3, declared), V3),
        ] {
            assert_eq!(at(&schema, id), wanted, "{way}, with {declared:?}");
        }
    }
}

#[test]
fn new_handlers_of_a_private_service_are_private() {
    let schema = release(&set(&first(public(3)), private(7)), V2, public(3));
    assert!(!schema.resolve("W", "since2").unwrap().public);
    assert_eq!(schema.resolve("W", "run").unwrap().retention(false).completion, Duration::from_secs(7));
}

#[test]
fn code_that_changes_one_value_replaces_only_that_one() {
    let abort_timeout = Some(Duration::from_secs(4));
    let schema = release(&set(&first(public(3)), private(7)), V2, Tunables { abort_timeout, ..public(3) });
    assert_eq!(current(&schema), Tunables { abort_timeout, ..private(7) });
}

#[test]
fn code_that_changes_its_value_back_does_not_revive_that_of_the_operator() {
    let changed = release(&set(&first(public(3)), public(7)), V2, public(4));
    assert_eq!(current(&changed), public(4));
    assert_eq!(current(&release(&changed, V3, public(3))), public(3));
}

#[test]
fn code_can_change_or_remove_a_value_that_an_operator_has_confirmed() {
    let confirmed = set(&first(private(3)), private(3));
    for declared in [private(3), public(4), unset()] {
        assert_eq!(current(&release(&confirmed, V2, declared)), declared);
    }
    let confirmed = set(&first(public(3)), public(3));
    assert_eq!(current(&release(&confirmed, V2, private(3))), private(3));
}

#[test]
fn a_rollback_of_changed_code_returns_to_the_last_value_of_the_operator() {
    let changed = release(&set(&first(unset()), public(7)), V2, public(4));
    let rolled_back = roll_back(&changed, V2, NOW, "").unwrap();
    assert_eq!(current(&rolled_back), public(7));
    assert_eq!(current(&release(&rolled_back, V3, unset())), public(7));
    assert_eq!(current(&roll_back(&set(&changed, public(8)), V2, NOW, "").unwrap()), public(8));
}

#[test]
fn a_candidate_keeps_the_values_that_its_code_has_changed() {
    let mentions_candidate = |schema: &Schema| {
        let lines = caveats(schema, "W", &changes(public(7)));
        lines.iter().any(|line| line.contains("candidate"))
    };
    let changed = set(&ramp(&standby(&first(unset()), V2, private(4)), V2), public(7));
    assert_eq!(current(&changed), public(7));
    assert_eq!(current(&promote(&changed, V2, NOW).unwrap()), private(4));
    assert!(mentions_candidate(&changed));
    let unchanged = set(&ramp(&standby(&first(unset()), V2, unset()), V2), public(7));
    assert!(!mentions_candidate(&unchanged));
}

#[test]
fn a_service_of_another_kind_inherits_all_but_the_retention_of_workflows() {
    let plain = endpoint("http://v2/", json!([{"name": "W", "ty": "SERVICE", "handlers": [{"name": "run"}]}]));
    let breaking = RegisterOptions { breaking: true, ..options(2) };
    let (schema, _) = register(&set(&first(unset()), private(7)), plain, &breaking).unwrap();
    assert_eq!(current(&schema), Tunables { workflow_completion_retention: None, ..private(7) });
}

#[test]
fn values_of_older_versions_stay_unless_the_code_declares_others() {
    let old = without_declarations(&set(&first(unset()), private(7)));
    let kept = release(&old, V2, unset());
    assert_eq!(current(&kept), private(7));
    assert_eq!(current(&release(&kept, V3, unset())), private(7));
    assert_eq!(current(&release(&old, V2, public(4))), private(4));
}

#[test]
fn values_of_older_versions_stay_after_a_rollback() {
    let old = without_declarations(&release(&first(unset()), V2, private(7)));
    assert_eq!(current(&roll_back(&old, V2, NOW, "").unwrap()), private(7));
    let old = without_declarations(&release(&first(public(3)), V2, public(4)));
    assert_eq!(current(&roll_back(&old, V2, NOW, "").unwrap()), public(3));
}

#[test]
fn a_change_after_the_upgrade_outlasts_the_first_release() {
    for declared in [unset(), public(3)] {
        let changed = set(&without_declarations(&first(declared)), private(7));
        assert_eq!(current(&release(&changed, V2, declared)), private(7));
    }
}
