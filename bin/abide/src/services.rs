//! `abide services`: lists, shows and registers services.

use abide_input::names::closest;
use abide_terminal::{inline, json_lines, note, or_dash, short_duration, size, table};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cli::{Register, Services, ServicesCommand};
use crate::failure::Failure;
use crate::server::{Server, decode, parameters, route};

/// From this much state in an attempt on average, `figures` suggests lazy state.
const LARGE_STATE_BYTES: u64 = 100_000;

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

/// Fails if a service or a handler is not registered and resembles one that is. Other names can be those of removed
/// services, or be hidden from the client.
pub(crate) async fn check_names(
    server: &Server,
    service: Option<&str>,
    handler: Option<&str>,
) -> Result<(), Failure> {
    if service.or(handler).is_none() {
        return Ok(());
    }
    let Listed { services } = server.get("/services").await?;
    let wanted = (services.iter()).filter(|it| service.is_none_or(|name| it["name"] == name));
    let handlers = wanted.filter_map(|it| it["handlers"].as_array()).flatten();
    let names = [
        ("service", service, services.iter().collect::<Vec<_>>()),
        ("handler", handler, handlers.collect()),
    ];
    for (kind, name, known) in names {
        let known = known.iter().filter_map(|it| it["name"].as_str());
        let Some(name) = name.filter(|name| known.clone().all(|it| it != *name)) else {
            continue;
        };
        let what = format!("{kind} '{}'", inline(name));
        if let Some(meant) = closest(name, known) {
            let hint = format!("did you mean {meant}?");
            return Err(Failure::NotFound { what, hint });
        }
        note!("{what} is not registered; run `abide services` to see all");
        break;
    }
    Ok(())
}

/// Gets something of a service, and suggests another name if it does not exist.
async fn get_of<T: DeserializeOwned>(
    server: &Server,
    service: &str,
    path: &str,
) -> Result<T, Failure> {
    match server.get(path).await {
        Err(failure) if failure.has_status(404) => {
            let Listed { services } = server.get("/services").await?;
            let known = services.iter().filter_map(|it| it["name"].as_str());
            Err(failure.advise(404, || match closest(service, known) {
                Some(meant) => format!("did you mean {meant}?"),
                None => "run `abide services` to see all services".to_owned(),
            }))
        }
        found => found,
    }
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
    let service: Value = get_of(server, name, &path).await?;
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
    let Figures { complete, totals } = get_of(server, service, &path).await?;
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
    let times = table(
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
    );
    Ok(format!("{times}\n{}", bytes(&totals)))
}

/// What the attempts of each handler have sent to the service.
fn bytes(totals: &[Value]) -> String {
    let rows = totals.iter().map(|total| {
        let number = |field: &str| total[field].as_u64();
        let each = |field, per| number(field)?.checked_div(number(per)?);
        let state = each("state_bytes", "attempts");
        if let Some(state) = state.filter(|it| LARGE_STATE_BYTES <= *it) {
            note!(
                "hint: each attempt of {} receives {} of state; enable lazy state in the SDK to send only the entries that it reads",
                text(&total["handler"]),
                size(state)
            );
        }
        let names = ["handler", "deployment"].map(|field| text(&total[field]));
        let counts = ["attempts", "replays"].map(|field| or_dash(number(field)));
        let sizes = [
            number("sent_bytes"),
            each("sent_bytes", "attempts"),
            state,
            each("replayed_bytes", "replays"),
            number("largest_journal_bytes"),
        ];
        [&names[..], &counts, &sizes.map(|it| or_dash(it.map(size)))].concat()
    });
    table(
        &[
            "HANDLER",
            "DEPLOYMENT",
            "ATTEMPTS",
            "REPLAYS",
            "SENT",
            "SENT/ATTEMPT",
            "STATE/ATTEMPT",
            "JOURNAL/REPLAY",
            "LARGEST JOURNAL",
        ],
        rows,
    )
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
