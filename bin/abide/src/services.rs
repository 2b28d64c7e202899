//! `abide services`: lists, shows and registers services.

use abide_terminal::{json_lines, note, or_dash, short_duration, table};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::{Register, Services, ServicesCommand};
use crate::failure::Failure;
use crate::server::{Server, decode, parameters, route};

/// Runs `abide services`.
pub(crate) async fn run(
    server: &Server,
    options: &Services,
    json: bool,
) -> Result<String, Failure> {
    match &options.command {
        None | Some(ServicesCommand::List) => list(server, json).await,
        Some(ServicesCommand::Show { service }) => show(server, service, json).await,
        Some(ServicesCommand::Figures { service, last }) => {
            figures(server, service, last, json).await
        }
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
    let mut body = json!({ "uri": options.url, "force": options.force });
    // Only if they are set, because servers of an earlier version warn about them.
    for (field, is_set) in [
        ("standby", options.standby),
        ("keep_private", options.force),
    ] {
        if is_set {
            body[field] = true.into();
        }
    }
    if options.standby {
        // Such a server would give it all traffic.
        server.get::<Value>("/api/v1/traffic").await?;
    }
    let Listed { services: before } = server.get("/services").await?;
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
    let services = registered["services"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    let id = text(&registered["id"]);
    let former = |service: &Value| before.iter().find(|it| it["name"] == service["name"]);
    if is_known
        && services
            .iter()
            .any(|it| former(it).is_none_or(|it| it["deployment_id"] != id))
    {
        note!(
            "the traffic has not changed; run `abide deployments promote {id}` to send new invocations there"
        );
    } else if options.standby && !is_known {
        note!("it is on standby; run `abide deployments check {id}`, and then `promote` or `ramp`");
    } else if !is_known {
        let was_private = services
            .iter()
            .filter(|it| former(it).is_some_and(|it| it["public"] == false));
        for service in was_private {
            let name = text(&service["name"]);
            match service["public"] == true {
                true => note!(
                    "warning: {name} was private and is now public; register new versions with `--standby` to keep a service private"
                ),
                false => note!("{name} stays private"),
            }
        }
    }
    Ok(match json {
        true => json_lines([registered]),
        false => overview(services),
    })
}

async fn figures(
    server: &Server,
    service: &str,
    last: &str,
    json: bool,
) -> Result<String, Failure> {
    #[derive(Deserialize)]
    struct Figures {
        complete: bool,
        totals: Vec<Value>,
    }
    let path = route(&["api", "v1", "services", service, "figures"])
        + &parameters(&[("last", Some(last))]);
    let Figures { complete, totals } = server.get(&path).await?;
    if !complete {
        note!("the figures are incomplete: a node has not answered");
    }
    if json {
        return Ok(json_lines(totals));
    }
    let rows = totals.iter().map(|total| {
        let names = ["handler", "deployment"].map(|field| text(&total[field]));
        let counts =
            ["succeeded", "failed", "failed_attempts"].map(|field| or_dash(total[field].as_u64()));
        let times = ["p50_ms", "p99_ms"].map(|field| {
            or_dash(
                total[field]
                    .as_f64()
                    .map(|it| short_duration(it.ceil() as u64)),
            )
        });
        [&names[..], &counts, &times].concat()
    });
    Ok(table(
        &[
            "HANDLER",
            "DEPLOYMENT",
            "SUCCEEDED",
            "FAILED",
            "FAILED ATTEMPTS",
            "MEDIAN",
            "P99",
        ],
        rows,
    ))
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
