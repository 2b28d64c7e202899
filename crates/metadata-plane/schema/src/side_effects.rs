//! Describes how the effect of a change differs from what the operator has asked for.
//!
//! [`side_effects`] is for changes of deployments, and [`caveats`] for changes of a service's settings.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_input::duration;
use abide_types::{DeploymentId, HandlerKind};

use crate::register::ServiceChanges;
use crate::resolved::ServiceView;
use crate::schema::Schema;
use crate::streams::StreamSettings;

/// One line for each service whose settings are affected by a change of deployments.
pub fn side_effects(before: &Schema, after: &Schema) -> Vec<String> {
    let mut lines = Vec::new();
    for old in before.services() {
        let effects = match after.service(&old.name) {
            Ok(new) => differences(before, old, new),
            Err(_) => vec!["no deployment serves it, so check all its settings when one does".to_owned()],
        };
        let remaining = after.deployments().find_map(|deployment| deployment.services.get(&old.name));
        let limits = after.service(&old.name).ok().map(|service| service.state_limits);
        let size_max = limits.or(remaining.map(|service| service.state_limits)).and_then(|limits| limits.size_max);
        let dropped = [
            ("state_retention is removed", old.state_limits.expiry != limits.and_then(|limits| limits.expiry)),
            ("state_size_limit is removed", old.state_limits.size_max != size_max),
            ("the settings of streams are removed", remaining.is_none() && old.streams != StreamSettings::default()),
        ];
        let dropped = dropped.into_iter().filter(|(_, applies)| *applies).map(|(text, _)| text.to_owned());
        let effects: Vec<_> = dropped.chain(effects).collect();
        if !effects.is_empty() {
            lines.push(format!("{}: {}", old.name, effects.join("; ")));
        }
    }
    lines
}

/// Says which invocations and handlers `changes` to a service do not reach.
pub fn caveats(schema: &Schema, name: &str, changes: &ServiceChanges) -> Vec<String> {
    let mut lines = Vec::new();
    let retention =
        changes.idempotency_retention.or(changes.workflow_completion_retention).or(changes.journal_retention);
    if retention.is_some() {
        lines.push("The retention applies only to new invocations. Existing ones keep theirs.".to_owned());
    }
    if let Some(service) = schema.service(name).ok().filter(|_| changes.journal_retention.is_some()) {
        lines.extend(limits_of_journals(service));
    }
    let timeout = changes.inactivity_timeout.or(changes.abort_timeout);
    if timeout.is_some() {
        lines.push("The timeout applies only to new attempts.".to_owned());
    }
    if let Some(candidate) = unreached_candidate(schema, name, changes) {
        lines.push(format!("The code of the candidate {candidate} sets other values. Repeat this after its ramp."));
    }
    let service = schema.current_revision(name);
    for handler in service.into_iter().flat_map(|service| service.handlers.values()) {
        let own = &handler.overrides;
        for (setting, is_overridden) in [
            ("public", changes.public == Some(true) && handler.public == Some(false)),
            ("idempotency_retention", changes.idempotency_retention.and(own.idempotency_retention).is_some()),
            ("journal_retention", changes.journal_retention.and(own.journal_retention).is_some()),
            ("inactivity_timeout", changes.inactivity_timeout.and(own.inactivity_timeout).is_some()),
            ("abort_timeout", changes.abort_timeout.and(own.abort_timeout).is_some()),
        ] {
            if is_overridden {
                lines.push(format!("The code of the handler '{}' overrides '{setting}'.", handler.name));
            }
        }
    }
    lines
}

/// The candidate of a service, if `changes` have not taken effect there.
fn unreached_candidate(schema: &Schema, name: &str, changes: &ServiceChanges) -> Option<DeploymentId> {
    let (candidate, _) = schema.candidate_of(name)?;
    let revision = schema.deployment(candidate)?.services.get(name)?;
    let mut as_current = revision.clone();
    as_current.follow(revision, changes);
    (as_current != *revision).then_some(candidate)
}

/// A journal expires with the result of its invocation at the latest, and another setting can apply to that.
fn limits_of_journals(service: &ServiceView) -> BTreeSet<String> {
    let limits = service.handlers().filter_map(|handler| {
        let kept = handler.retention(true).completion;
        let is_run = handler.handler_kind == HandlerKind::Workflow;
        let setting = if is_run { "workflow_completion_retention" } else { "idempotency_retention" };
        (kept < handler.settings.journal_retention)
            .then(|| format!("'{setting}' still ends journals after {}. Raise it too.", duration::format(kept)))
    });
    limits.collect()
}

fn differences(before: &Schema, old: &ServiceView, new: &ServiceView) -> Vec<String> {
    let mut found = Vec::new();
    let was_public_there = || before.service_at(new.deployment, &new.name).is_some_and(|service| service.public);
    match (old.public, new.public) {
        (false, true) => found.push("it was private and becomes public".to_owned()),
        (true, false) => found.push("it was public and becomes private".to_owned()),
        (false, false) if was_public_there() => found.push("it stays private".to_owned()),
        _ => {}
    }
    for ((setting, from), (_, to)) in durations(old).into_iter().zip(durations(new)) {
        if from != to {
            found.push(format!("{setting} changes from {} to {}", duration::format(from), duration::format(to)));
        }
    }
    found
}

/// The timeouts and retentions that an operator can set.
fn durations(service: &ServiceView) -> [(&'static str, Duration); 5] {
    let settings = &service.settings;
    let run = service.handlers().find(|handler| handler.handler_kind == HandlerKind::Workflow);
    [
        ("workflow_completion_retention", run.map_or(settings, |run| &run.settings).workflow_completion_retention),
        ("idempotency_retention", settings.idempotency_retention),
        ("journal_retention", settings.journal_retention),
        ("inactivity_timeout", settings.inactivity_timeout),
        ("abort_timeout", settings.abort_timeout),
    ]
}
