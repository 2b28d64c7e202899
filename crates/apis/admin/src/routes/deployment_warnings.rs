//! What a change of deployments does besides what was asked for.

use std::time::Duration;

use abide_admin_types::services::SchemaInfo;
use abide_schema::{Deployment, Schema, losses, side_effects};
use abide_types::DeploymentId;

use super::schedule_warnings::stopped_schedules;
use crate::context::Context;
use crate::needs::Survey;
use crate::request::Warnings;

/// The number of services that get a warning of their own.
const SERVICES_MAX: usize = 6;
/// How long the response to a registration waits for the count of invocations.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn warn_of_ended_ramps(warnings: &Warnings, before: &Schema, after: &Schema) {
    for (id, _) in before.ramps().filter(|(id, _)| after.ramp(*id).is_none()) {
        warnings.add(&format!("this change ends the ramp of {id}"));
    }
}

/// Warns of the settings that differ between two schemas. Each warning begins with `prefix`.
pub(super) fn warn_of_settings(warnings: &Warnings, prefix: &str, before: &Schema, after: &Schema) {
    let lines = side_effects(before, after);
    for line in lines.iter().take(SERVICES_MAX) {
        warnings.add(&format!("{prefix}{line}"));
    }
    if lines.len() > SERVICES_MAX {
        let count = lines.len();
        warnings.add(&format!("{prefix}the settings of {count} services are affected; run `abide services --json`"));
    }
}

/// Warns of the handlers, versions and schedules that clients lose when the traffic of a deployment changes.
pub(super) async fn warn_of_losses(
    context: &Context,
    warnings: &Warnings,
    [before, after]: [&Schema; 2],
    id: DeploymentId,
) {
    for loss in losses(before, after, id) {
        warnings.add(&format!("this change {loss}"));
    }
    for stopped in stopped_schedules(context, before, after).await {
        warnings.add(&format!("this change {stopped}"));
    }
}

/// The notes about the code that was discovered for a deployment. They are part of the body, because a header has no
/// room for all dropped handlers.
pub(super) async fn notes_on_code(
    context: &Context,
    before: &Schema,
    after: &Schema,
    id: DeploymentId,
) -> Vec<SchemaInfo> {
    let mut messages = Vec::new();
    let lost: Vec<_> = losses(before, after, id).iter().map(ToString::to_string).collect();
    if !lost.is_empty() {
        let mut message = format!("This registration {}.", lost.join(", and "));
        if before.deployment(id).is_some() {
            message += " If that is not intended, an old process may have answered: register again after the rollout.";
        }
        messages.push(message);
    }
    for stopped in stopped_schedules(context, before, after).await {
        messages.push(format!("This registration {stopped}."));
    }
    messages.into_iter().map(|message| SchemaInfo { code: None, message }).collect()
}

/// A note about the invocations that have begun at a deployment whose code is replaced. `None` if there are none.
pub(super) async fn unfinished_at(context: &Context, schema: &Schema, replaced: &Deployment) -> Option<SchemaInfo> {
    let survey = tokio::time::timeout(COUNT_TIMEOUT, Survey::read(context, &[replaced])).await;
    let started = |survey: Survey| survey.needs(schema).get(&replaced.id).map_or(0, |needs| needs.started);
    let invocations = match survey.ok().and_then(Result::ok).map(started) {
        Some(0) => return None,
        Some(1) => "1 unfinished invocation".to_owned(),
        Some(count) => format!("{count} unfinished invocations"),
        None => "an unknown number of unfinished invocations".to_owned(),
    };
    let id = replaced.id;
    let message = format!(
        "The new code must continue {invocations}. \
         Run `abide deployments check {id} --from {id} --unfinished-only` to see whether it can."
    );
    Some(SchemaInfo { code: None, message })
}
