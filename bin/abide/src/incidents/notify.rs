//! `abide incidents notify`: sets, shows or removes the handler that is told of incidents.

use abide_admin_types::incidents::{IncidentHandlerResponse, IncidentTarget};
use abide_terminal::{inline, json_lines, note};
use reqwest::Method;
use serde_json::json;

use crate::arguments::parts;
use crate::cli::Notify;
use crate::failure::Failure;
use crate::server::Server;

const PATH: &str = "/api/v1/incidents/handler";

pub(super) async fn run(server: &Server, options: &Notify, json: bool) -> Result<String, Failure> {
    let (method, body) = match &options.handler {
        Some(handler) => (Method::PUT, Some(json!(target_of(handler)?))),
        None if options.remove => (Method::DELETE, None),
        None => (Method::GET, None),
    };
    let response = server.persistently(method, PATH, body.as_ref()).await;
    let response: IncidentHandlerResponse = response.map_err(|failure| {
        failure.advise(400, "use Service/handler or Service/key/handler; `abide services` lists them")
    })?;
    if json {
        return Ok(json_lines([json!(response)]));
    }
    let Some(IncidentTarget { service, key, handler }) = response.target else {
        note!("hint: to set one, run `abide incidents notify Service/handler`");
        return Ok("no handler is told of incidents\n".to_owned());
    };
    let target = Vec::from_iter([Some(service), key, Some(handler)].into_iter().flatten()).join("/");
    let problem = response.problem.map(|problem| format!(", but it fails: {}", inline(&problem)));
    Ok(format!("{} is told of incidents{}\n", inline(&target), problem.unwrap_or_default()))
}

fn target_of(handler: &str) -> Result<IncidentTarget, Failure> {
    let parts = parts(handler)?;
    let key = if let [_, key, _] = parts[..] { Some(key.to_owned()) } else { None };
    Ok(IncidentTarget { service: parts[0].to_owned(), key, handler: parts[parts.len() - 1].to_owned() })
}
