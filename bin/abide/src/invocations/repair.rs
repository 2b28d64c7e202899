//! `abide invocations wake` and `complete`: end what an invocation waits for.

use abide_terminal::json_lines;
use abide_types::AwakeableId;
use reqwest::Method;
use serde_json::json;

use super::names::{Purpose, resolve};
use super::waiting::explain;
use crate::arguments::{check_json, text_or_stdin};
use crate::cli::Complete;
use crate::failure::Failure;
use crate::server::{Server, route};

pub(super) async fn wake(server: &Server, name: &str, scope: Option<&str>, json: bool) -> Result<String, Failure> {
    let id = resolve(server, name, scope, Purpose::Change).await?;
    let path = route(&["api", "v1", "invocations", &id, "wake"]);
    let woken = server.admin(Method::POST, &path, None).await;
    woken.map_err(|failure| failure.advise(409, why(&id)))?;
    Ok(done(&id, "wake", "woken", json))
}

pub(super) async fn complete(server: &Server, options: &Complete, json: bool) -> Result<String, Failure> {
    let (action, past, body) = match (&options.reject, &options.value) {
        (Some(reason), _) => ("reject", "rejected", reason.clone()),
        (None, Some(value)) => {
            let value = text_or_stdin(value)?;
            check_json(&value, "value")?;
            ("resolve", "resolved", value)
        }
        (None, None) => ("resolve", "resolved", String::new()),
    };
    let (id, awakeable) = match options.id.parse::<AwakeableId>() {
        Ok(awakeable) => (awakeable.invocation.to_string(), options.id.clone()),
        Err(_) => only_awakeable(server, &options.id, options.scope.name()).await?,
    };
    let path = route(&["api", "v1", "invocations", &id, "awakeables", &awakeable, action]);
    let completed = server.send_bytes(Method::POST, &path, body).await;
    completed.map_err(|failure| failure.advise(409, why(&id)))?;
    Ok(done(&awakeable, action, past, json))
}

/// The ids of an invocation and of the awakeable for which it waits.
async fn only_awakeable(server: &Server, name: &str, scope: Option<&str>) -> Result<(String, String), Failure> {
    let id = resolve(server, name, scope, Purpose::Change).await?;
    let chain = explain(server, &id).await?;
    let awakeables = chain.links.first().map_or(&[][..], |link| &link.awakeables);
    let message = match awakeables {
        [only] => return Ok((id, only.clone())),
        [] => format!("cannot find an awakeable that {id} waits for"),
        _ => format!("{id} waits for several awakeables: {}", awakeables.join(", ")),
    };
    Err(Failure::Negative { message, hint: Some(why(&id)) })
}

fn why(id: &str) -> String {
    format!("run `abide invocations why {id}` to see what it waits for")
}

fn done(id: &str, action: &str, past: &str, json: bool) -> String {
    if json { json_lines([json!({ "id": id, "action": action })]) } else { format!("{id} {past}\n") }
}
