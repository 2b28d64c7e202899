//! `abide services`: lists, shows and registers services.

use abide_terminal::{json_lines, note, or_dash, table};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::{Register, Services, ServicesCommand};
use crate::failure::Failure;
use crate::server::{Server, decode, route};

/// Runs `abide services`.
pub(crate) async fn run(
    server: &Server,
    options: &Services,
    json: bool,
) -> Result<String, Failure> {
    match &options.command {
        None | Some(ServicesCommand::List) => list(server, json).await,
        Some(ServicesCommand::Show { service }) => show(server, service, json).await,
        Some(ServicesCommand::Register(options)) => register(server, options, json).await,
    }
}

/// The services of a response. They are JSON because `--json` prints all of their fields.
#[derive(Deserialize)]
struct Listed {
    #[serde(default)]
    services: Vec<Value>,
}

async fn list(server: &Server, json: bool) -> Result<String, Failure> {
    let Listed { services } = server.get("/services").await?;
    if json {
        return Ok(json_lines(services));
    }
    if services.is_empty() {
        note!(
            "there are no services yet; register one with `abide services register URL` or `abide dev`"
        );
        return Ok(String::new());
    }
    Ok(overview(&services))
}

fn overview(services: &[Value]) -> String {
    let rows = services.iter().map(|service| {
        vec![
            text(&service["name"]),
            kind(&service["ty"]).to_owned(),
            handler_names(service),
            or_dash(service["revision"].as_u64()),
            text(&service["deployment_id"]),
        ]
    });
    table(
        &["SERVICE", "TYPE", "HANDLERS", "REVISION", "DEPLOYMENT"],
        rows,
    )
}

async fn show(server: &Server, name: &str, json: bool) -> Result<String, Failure> {
    let path = route(&["services", name]);
    let service: Value = server.get(&path).await.map_err(|failure| {
        failure.advise(404, || {
            "run `abide services` to see all services".to_owned()
        })
    })?;
    if json {
        return Ok(json_lines([service]));
    }
    let is_keyed = service["ty"] != "Service";
    let handlers = service["handlers"].as_array();
    let rows = handlers.into_iter().flatten().map(|handler| {
        let key = if is_keyed { "/KEY" } else { "" };
        vec![
            format!("{name}{key}/{}", text(&handler["name"])),
            or_dash(handler["ty"].as_str().map(str::to_lowercase)),
            text(&handler["input_description"]),
            text(&handler["output_description"]),
        ]
    });
    Ok(table(&["HANDLER", "TYPE", "INPUT", "OUTPUT"], rows))
}

async fn register(server: &Server, options: &Register, json: bool) -> Result<String, Failure> {
    let body = json!({ "uri": options.url, "force": options.force });
    let response = server
        .admin(Method::POST, "/deployments", Some(&body))
        .await
        .map_err(|failure| failure.advise(500, || match options.url.strip_prefix("registry://") {
            Some(name) => format!("check that an instance runs, for example with `abide run --service {name} -- node app.js`"),
            None => "check that the service runs and that the server can reach this URL; in a container, `localhost` is the container itself".to_owned(),
        }))?;
    let is_known = response.status() == StatusCode::OK && !options.force;
    let registered: Value = decode(response).await?;
    if is_known {
        note!("the URL is registered already; use `--force` to discover its services again");
    }
    if json {
        return Ok(json_lines([registered]));
    }
    let services = registered["services"].as_array();
    Ok(overview(services.map_or(&[], Vec::as_slice)))
}

/// The names of the handlers of a service, in one line.
pub(crate) fn handler_names(service: &Value) -> String {
    let handlers = service["handlers"].as_array().into_iter().flatten();
    let names: Vec<&str> = handlers
        .filter_map(|handler| handler["name"].as_str())
        .collect();
    names.join(", ")
}

fn kind(ty: &Value) -> &str {
    match ty.as_str().unwrap_or_default() {
        "Service" => "service",
        "VirtualObject" => "object",
        "Workflow" => "workflow",
        other => other,
    }
}

fn text(value: &Value) -> String {
    or_dash(value.as_str())
}
