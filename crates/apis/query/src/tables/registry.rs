//! Tables about registered objects: `sys_deployment`, `sys_service`, `sys_rules`.

use std::sync::Arc;

use abide_access::{Handler, Visible};
use abide_schema::{Deployment, Pattern};
use abide_types::{DeploymentId, ServiceKind};

use crate::column::{Column, Ty};
use crate::guard::Guard;
use crate::local::LocalTable;
use crate::provider::Tables;
use crate::source::{Rule, Sources};

struct Service {
    name: String,
    revision: u32,
    public: bool,
    kind: ServiceKind,
    deployment: DeploymentId,
}

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let deployments = LocalTable::new(
        deployment_columns(),
        Box::new(|sources| {
            Box::pin(async move {
                let schema = sources.schema();
                Ok(schema.deployments().cloned().collect())
            })
        }),
        sources.clone(),
    )
    .guarded_by(Guard::Masked(|deployment, visible| {
        visible.mask_credentials(&mut deployment.uri, &mut deployment.additional_headers);
        let services = &mut deployment.services;
        services.retain(|service, _| visible.covers_service(service));
        !visible.is_limited() || !services.is_empty()
    }));
    tables.insert("sys_deployment", Arc::new(deployments));
    let services = LocalTable::new(
        service_columns(),
        Box::new(|sources| Box::pin(async move { Ok(services(&sources)) })),
        sources.clone(),
    )
    .guarded_by(Guard::Row(|service, visible| visible.covers_definition(&service.name)));
    tables.insert("sys_service", Arc::new(services));
    let rules = LocalTable::new(
        rule_columns(),
        Box::new(|sources| Box::pin(async move { sources.limits.rules().await })),
        sources.clone(),
    )
    .guarded_by(Guard::Row(is_visible));
    tables.insert("sys_rules", Arc::new(rules));
}

/// A rule is visible if all invocations that it counts are.
fn is_visible(rule: &mut Rule, visible: &Visible) -> bool {
    let Ok(pattern) = rule.pattern.parse::<Pattern>() else {
        return false;
    };
    match pattern.service() {
        Some(service) => visible.covers(Handler { service, handler: pattern.handler(), scope: pattern.scope() }),
        None => pattern.scope().is_some_and(|scope| visible.covers_scope(scope)),
    }
}

fn services(sources: &Sources) -> Vec<Service> {
    let schema = sources.schema();
    let services = schema.services().map(|service| Service {
        name: service.name.clone(),
        revision: service.revision,
        public: service.public,
        kind: service.kind,
        deployment: service.deployment,
    });
    services.collect()
}

fn deployment_columns() -> Vec<Column<Deployment>> {
    vec![
        Column::new("id", Ty::Text, |row| row.id.to_string().into()),
        Column::new("ty", Ty::Text, |row| if row.is_function() { "lambda" } else { "http" }.into()),
        Column::new("endpoint", Ty::Text, |row| (&row.uri).into()),
        Column::new("created_at", Ty::Time, |row| row.created_at.into()),
        Column::new("min_service_protocol_version", Ty::U32, |row| row.min_protocol_version.into()),
        Column::new("max_service_protocol_version", Ty::U32, |row| row.max_protocol_version.into()),
        Column::new("services", Ty::Texts, |row| row.services.keys().cloned().collect::<Vec<_>>().into()),
    ]
}

fn service_columns() -> Vec<Column<Service>> {
    vec![
        Column::new("name", Ty::Text, |row| (&row.name).into()),
        Column::new("revision", Ty::U64, |row| row.revision.into()),
        Column::new("public", Ty::Bool, |row| row.public.into()),
        Column::new("ty", Ty::Text, |row| {
            match row.kind {
                ServiceKind::Service => "service",
                ServiceKind::VirtualObject => "virtual_object",
                ServiceKind::Workflow => "workflow",
            }
            .into()
        }),
        Column::new("deployment_id", Ty::Text, |row| row.deployment.to_string().into()),
    ]
}

fn rule_columns() -> Vec<Column<Rule>> {
    vec![
        Column::new("pattern", Ty::Text, |row| (&row.pattern).into()),
        Column::new("concurrency", Ty::U32, |row| row.concurrency.into()),
        Column::new("description", Ty::Text, |row| row.description.as_ref().into()),
        Column::new("disabled", Ty::Bool, |row| row.disabled.into()),
        Column::new("version", Ty::U32, |row| row.version.into()),
        Column::new("last_modified", Ty::Time, |row| row.last_modified.into()),
        Column::new("rate", Ty::Text, |row| row.rate.as_ref().into()),
        Column::new("burst", Ty::U32, |row| row.burst.into()),
        Column::new("priority", Ty::U32, |row| row.priority.into()),
        Column::new("paused", Ty::Bool, |row| row.paused.into()),
        Column::new("closed_until", Ty::Time, |row| row.closed_until.into()),
        Column::new("num_running", Ty::U64, |row| row.usage.running.into()),
        Column::new("num_waiting", Ty::U64, |row| row.usage.waiting.into()),
        Column::new("waiting_since", Ty::Time, |row| row.usage.waiting_since.into()),
        Column::new("count_callbacks", Ty::Bool, |row| row.count_callbacks.into()),
        Column::new("inherits", Ty::Bool, |row| row.inherits.into()),
    ]
}
