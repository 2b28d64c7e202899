//! The names of deployments, services and handlers in a filter.

use crate::cli::Filter;
use crate::deployments::names::id_of;
use crate::failure::Failure;
use crate::server::Server;
use crate::services::check_names;

/// The filter with the id of its deployment. Fails if its period is empty.
pub(super) async fn with_ids(server: &Server, mut filter: Filter) -> Result<Filter, Failure> {
    if let Some((since, until)) = filter.since.zip(filter.until)
        && since >= until
    {
        return Err(Failure::Usage {
            message: format!("invalid period from {since:.0} until {until:.0}"),
            hint: "set `--since` to an earlier time than `--until`".to_owned(),
        });
    }
    if let Some(name) = &filter.on {
        filter.on = Some(id_of(server, name).await?);
    }
    Ok(filter)
}

/// Fails if nothing matches because of a mistyped name.
pub(super) async fn check_spelling(server: &Server, filter: &Filter) -> Result<(), Failure> {
    check_names(server, filter.service.as_deref(), filter.handler.as_deref()).await
}
