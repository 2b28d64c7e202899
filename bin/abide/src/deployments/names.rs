//! Finds the deployment that an argument names.

use abide_types::DeploymentId;

use super::traffic::Shares;
use crate::failure::Failure;
use crate::server::Server;

/// The id for the id or the URL of a deployment. An id is not looked up, because invocations can outlive their
/// deployment.
pub(crate) async fn id_of(server: &Server, name: &str) -> Result<String, Failure> {
    if name.trim().parse::<DeploymentId>().is_ok() {
        return Ok(name.trim().to_owned());
    }
    Ok(Shares::load(server).await?.find(name)?.id.clone())
}

/// The value of `--deployment` for the admin API: `keep`, `latest` or an id.
pub(crate) async fn chosen(server: &Server, name: Option<&str>) -> Result<Option<String>, Failure> {
    let Some(name) = name else {
        return Ok(None);
    };
    Ok(Some(match name.trim().to_ascii_lowercase() {
        word if word == "keep" || word == "latest" => word,
        _ => id_of(server, name).await?,
    }))
}
