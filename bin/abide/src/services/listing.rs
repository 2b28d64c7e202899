//! Reads the registered services, and shows them as a table.

use abide_admin_types::services::{ListServicesResponse, ServiceMetadata, ServiceType};
use abide_input::names::closest;
use abide_terminal::{or_dash, table};
use serde::de::DeserializeOwned;

use crate::failure::Failure;
use crate::server::Server;

/// The registered services.
pub(crate) async fn all(server: &Server) -> Result<Vec<ServiceMetadata>, Failure> {
    let ListServicesResponse { services } = server.get("/services").await?;
    Ok(services)
}

/// The table has a column for code versions only if a service has one.
pub(super) fn overview(services: &[ServiceMetadata]) -> String {
    let has_versions = services.iter().any(|service| service.code_version.is_some());
    let mut titles = vec!["SERVICE", "TYPE", "HANDLERS", "REVISION", "DEPLOYMENT"];
    titles.extend(has_versions.then_some("VERSION"));
    let rows = services.iter().map(|service| {
        let mut row = vec![
            service.name.clone(),
            kind(&service.ty).to_owned(),
            handler_names(service),
            service.revision.to_string(),
            service.deployment_id.clone(),
        ];
        row.extend(has_versions.then(|| or_dash(service.code_version)));
        row
    });
    table(&titles, rows)
}

/// The names of the handlers of a service, in one line.
pub(crate) fn handler_names(service: &ServiceMetadata) -> String {
    let names: Vec<&str> = service.handlers.iter().map(|handler| &*handler.name).collect();
    names.join(", ")
}

fn kind(ty: &ServiceType) -> &str {
    match ty {
        ServiceType::Service => "service",
        ServiceType::VirtualObject => "object",
        ServiceType::Workflow => "workflow",
        ServiceType::Other(other) => other,
    }
}

/// Gets something of a service, and suggests another name if it does not exist.
pub(super) async fn get_of<T: DeserializeOwned>(server: &Server, service: &str, path: &str) -> Result<T, Failure> {
    match server.get(path).await {
        Err(failure) if failure.has_status(404) => {
            let services = all(server).await?;
            let known = services.iter().map(|service| &*service.name);
            Err(failure.advise(
                404,
                match closest(service, known) {
                    Some(meant) => format!("did you mean {meant}?"),
                    None => "run `abide services` to see all services".to_owned(),
                },
            ))
        }
        found => found,
    }
}
