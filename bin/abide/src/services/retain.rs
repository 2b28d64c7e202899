//! `abide services retain`: raises all settings that decide how long a failure can be repaired.
//!
//! A journal expires with the result of its invocation at the latest, so `journal_retention` alone has no effect.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_admin_types::services::{ServiceMetadata, ServiceType};
use abide_input::duration;
use abide_terminal::{json_lines, report};
use reqwest::Method;

use super::listing::get_of;
use crate::failure::Failure;
use crate::json::WithJson;
use crate::server::{Server, decode, route};

pub(super) async fn retain(server: &Server, names: &[String], wanted: Duration, json: bool) -> Result<String, Failure> {
    // Nothing changes if one of the names is wrong.
    let mut services = Vec::<ServiceMetadata>::new();
    for name in names {
        services.push(get_of(server, name, &route(&["services", name])).await?);
    }
    let mut output = String::new();
    let mut failed = 0;
    for service in &services {
        let shorter = retentions(service).into_iter().filter(|(_, retention)| *retention < wanted);
        let changes: BTreeMap<_, _> = shorter.map(|(setting, _)| (setting, duration::format(wanted))).collect();
        let path = route(&["services", &service.name]);
        let response = server.admin_with(Method::PATCH, &path, Some(&changes)).await?;
        let changed: WithJson<ServiceMetadata> = decode(response).await?;
        for note in &changed.body.info {
            server.warn(&note.message);
        }
        failed += usize::from(!report_shortfalls(&changed.body, wanted));
        output += &if json { json_lines([changed.json]) } else { summary(&changed.body) };
    }
    if failed > 0 {
        return Err(Failure::Partial { done: output, what: "services", failed, total: services.len() });
    }
    Ok(output)
}

/// Reports each retention that has stayed shorter. Returns whether there is none.
fn report_shortfalls(service: &ServiceMetadata, wanted: Duration) -> bool {
    let mut is_raised = true;
    for (setting, _) in retentions(service).into_iter().filter(|(_, retention)| *retention < wanted) {
        let option = setting.replace('_', "-");
        let error = format!("cannot raise {setting} of {} that far", service.name);
        report(&error, Some(&format!("raise `max-{option}` in the configuration of the nodes")));
        is_raised = false;
    }
    for handler in &service.handlers {
        let own = [&handler.journal_retention, &handler.idempotency_retention].into_iter().flatten();
        if own.filter_map(|text| duration::parse(text).ok()).any(|retention| retention < wanted) {
            let error = format!("cannot raise the retention of {}/{}: its code sets it", service.name, handler.name);
            report(&error, Some("raise it in the options of that handler, and register the service again"));
            is_raised = false;
        }
    }
    is_raised
}

/// The settings by their names. An absent one keeps nothing.
fn retentions(service: &ServiceMetadata) -> Vec<(&'static str, Duration)> {
    let parse = |text: Option<&str>| text.and_then(|text| duration::parse(text).ok()).unwrap_or_default();
    let mut retentions = vec![
        ("journal_retention", parse(service.journal_retention.as_deref())),
        ("idempotency_retention", parse(Some(&service.idempotency_retention))),
    ];
    if service.ty == ServiceType::Workflow {
        retentions.push(("workflow_completion_retention", parse(service.workflow_completion_retention.as_deref())));
    }
    retentions
}

fn summary(service: &ServiceMetadata) -> String {
    let settings = retentions(service).into_iter();
    let settings = settings.map(|(setting, retention)| format!("{setting} {}", duration::format(retention)));
    format!("{}: {}\n", service.name, Vec::from_iter(settings).join(", "))
}
