//! `abide services`: lists, shows and registers services.

use abide_admin_types::deployments::{DetailedDeploymentResponse, RegisterDeploymentResponse};
use abide_admin_types::error::ErrorCode;
use abide_admin_types::figures::{HandlerFigures, ServiceFigures};
use abide_admin_types::services::{ListServicesResponse, ServiceMetadata, ServiceType};
use abide_input::names::closest;
use abide_terminal::{inline, json_lines, note, or_dash, short_duration, size, table};
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::cli::{Register, Services, ServicesCommand};
use crate::failure::Failure;
use crate::json::{WithJson, items};
use crate::server::{Server, decode, parameters, route};

/// From this much state in an attempt on average, `figures` suggests lazy state.
const LARGE_STATE_BYTES: u64 = 100_000;

/// Runs `abide services`.
pub(crate) async fn run(server: &Server, options: &Services, json: bool) -> Result<String, Failure> {
    match &options.command {
        None | Some(ServicesCommand::List) => list(server, json).await,
        Some(ServicesCommand::Show { service }) => show(server, service, json).await,
        Some(ServicesCommand::Figures { service, last }) => figures(server, service, last, json).await,
        Some(ServicesCommand::Register(options)) => register(server, options, json).await,
    }
}

/// The registered services.
pub(crate) async fn all(server: &Server) -> Result<Vec<ServiceMetadata>, Failure> {
    let ListServicesResponse { services } = server.get("/services").await?;
    Ok(services)
}

/// Fails if a service or a handler is not registered and resembles one that is. Other names can be those of removed
/// services, or be hidden from the client.
pub(crate) async fn check_names(server: &Server, service: Option<&str>, handler: Option<&str>) -> Result<(), Failure> {
    if service.or(handler).is_none() {
        return Ok(());
    }
    let services = all(server).await?;
    let wanted = services.iter().filter(|known| service.is_none_or(|name| known.name == name));
    let handlers = wanted.flat_map(|service| &service.handlers).map(|handler| &*handler.name);
    let names: [(_, _, Vec<_>); 2] = [
        ("service", service, services.iter().map(|service| &*service.name).collect()),
        ("handler", handler, handlers.collect()),
    ];
    for (kind, name, known) in names {
        let Some(name) = name.filter(|name| !known.contains(name)) else {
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
async fn get_of<T: DeserializeOwned>(server: &Server, service: &str, path: &str) -> Result<T, Failure> {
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

async fn list(server: &Server, json: bool) -> Result<String, Failure> {
    let listed: WithJson<ListServicesResponse> = server.get("/services").await?;
    if json {
        return Ok(json_lines(items(&listed.json, "services")));
    }
    if listed.body.services.is_empty() {
        note!("there are no services yet; register one with `abide services register URL` or `abide dev`");
        return Ok(String::new());
    }
    Ok(overview(&listed.body.services))
}

fn overview(services: &[ServiceMetadata]) -> String {
    let rows = services.iter().map(|service| {
        vec![
            service.name.clone(),
            kind(&service.ty).to_owned(),
            handler_names(service),
            service.revision.to_string(),
            service.deployment_id.clone(),
        ]
    });
    table(&["SERVICE", "TYPE", "HANDLERS", "REVISION", "DEPLOYMENT"], rows)
}

async fn show(server: &Server, name: &str, json: bool) -> Result<String, Failure> {
    let path = route(&["services", name]);
    let service: WithJson<ServiceMetadata> = get_of(server, name, &path).await?;
    if json {
        return Ok(json_lines([service.json]));
    }
    let is_keyed = service.body.ty != ServiceType::Service;
    let rows = service.body.handlers.into_iter().map(|handler| {
        let key = if is_keyed { "/KEY" } else { "" };
        vec![
            format!("{name}{key}/{}", handler.name),
            or_dash(handler.ty.map(|ty| ty.as_str().to_lowercase())),
            handler.input_description,
            handler.output_description,
        ]
    });
    Ok(table(&["HANDLER", "TYPE", "INPUT", "OUTPUT"], rows))
}

async fn register(server: &Server, options: &Register, json: bool) -> Result<String, Failure> {
    let mut body = json!({ "uri": options.url, "force": options.force });
    // Only if they are set, because servers of an earlier version warn about them.
    for (field, is_set) in [("standby", options.standby), ("keep_private", options.force)] {
        if is_set {
            body[field] = true.into();
        }
    }
    let stream = (options.stream || options.no_stream).then_some(options.stream);
    if let Some(stream) = stream {
        body["stream_http_11"] = stream.into();
    }
    if options.standby {
        // Such a server would give it all traffic.
        server.admin(Method::GET, "/api/v1/traffic", None).await?;
    }
    let before = all(server).await?;
    let mut response = server.admin(Method::POST, "/deployments", Some(&body)).await;
    if response.as_ref().is_err_and(Failure::lacks_http_2) {
        note!("the service does not support HTTP/2, so it is registered with HTTP/1.1");
        body["use_http_11"] = true.into();
        response = server.admin(Method::POST, "/deployments", Some(&body)).await;
    }
    let response = response.map_err(|failure| advise(failure, &options.url))?;
    let is_known = response.status() == StatusCode::OK && !options.force;
    let mut registered: WithJson<RegisterDeploymentResponse> = decode(response).await?;
    if is_known && let Some(stream) = stream {
        set_streaming(server, &registered.body.id, stream).await?;
        // The notes in the first response describe the former setting.
        registered = decode(server.admin(Method::POST, "/deployments", Some(&body)).await?).await?;
    } else if is_known {
        note!("the URL is registered already; use `--force` to discover its services again");
    }
    for info in &registered.body.info {
        note!("warning: {}", info.message);
    }
    let RegisterDeploymentResponse { id, services, .. } = &registered.body;
    let former = |service: &ServiceMetadata| before.iter().find(|earlier| earlier.name == service.name);
    if is_known && services.iter().any(|service| former(service).is_none_or(|earlier| earlier.deployment_id != *id)) {
        note!("the traffic has not changed; run `abide deployments promote {id}` to send new invocations there");
    } else if options.standby && !is_known {
        note!("the deployment is on standby; run `abide deployments check {id}`, and then `promote` or `ramp`");
    } else if !is_known {
        let was_private = services.iter().filter(|service| former(service).is_some_and(|earlier| !earlier.public));
        // The server warns of those that have become public.
        for ServiceMetadata { name, .. } in was_private.filter(|service| !service.public) {
            note!("{name} stays private");
        }
    }
    Ok(if json { json_lines([registered.json]) } else { overview(services) })
}

/// Changes whether a deployment streams over HTTP/1.1. Its services and its traffic stay as they are.
async fn set_streaming(server: &Server, id: &str, stream: bool) -> Result<(), Failure> {
    let body = json!({ "stream_http_11": stream });
    let response = server.admin(Method::PATCH, &route(&["deployments", id]), Some(&body)).await?;
    let changed: DetailedDeploymentResponse = decode(response).await?;
    let state = if changed.fields.stream_http_11 { "on" } else { "off" };
    note!("the URL is registered already; streaming over HTTP/1.1 is now {state}");
    Ok(())
}

/// Adds a hint to a failed registration of `url`. If the endpoint has answered, the error already says what is wrong.
fn advise(failure: Failure, url: &str) -> Failure {
    let runners = abide_input::address::runners_at(url).and_then(Result::ok);
    let hint = match (url.strip_prefix("registry://"), runners) {
        (Some(name), _) => {
            format!("check that an instance runs, for example with `abide run --service {name} -- node app.js`")
        }
        (_, Some(name)) => {
            format!("check `abide runners`, or start a runner with `abide run --connect {name} -- node app.js`")
        }
        _ if failure.has_code(ErrorCode::EndpointUnreachable) => "check that the service runs and that the server can \
            reach this URL; in a container, `localhost` is the container itself"
            .to_owned(),
        _ => return failure,
    };
    failure.advise(500, hint)
}

async fn figures(server: &Server, service: &str, last: &str, json: bool) -> Result<String, Failure> {
    let path = route(&["api", "v1", "services", service, "figures"]) + &parameters(&[("last", Some(last))]);
    let figures: WithJson<ServiceFigures> = get_of(server, service, &path).await?;
    if !figures.body.complete {
        note!("the figures are incomplete: a node has not answered");
    }
    if json {
        return Ok(json_lines(items(&figures.json, "totals")));
    }
    let totals = figures.body.totals;
    let rows = totals.iter().map(|total| {
        let figures = &total.counts;
        let counts = [figures.succeeded, figures.failed, figures.failed_attempts].map(|count| count.to_string());
        let times =
            [figures.p50_ms, figures.p99_ms].map(|ms| or_dash(ms.map(|millis| short_duration(millis.ceil() as u64))));
        [&names(total)[..], &counts, &times].concat()
    });
    let times = table(&["HANDLER", "DEPLOYMENT", "SUCCEEDED", "FAILED", "FAILED ATTEMPTS", "MEDIAN", "P99"], rows);
    Ok(format!("{times}\n{}", bytes(&totals)))
}

fn names(total: &HandlerFigures) -> [String; 2] {
    [total.handler.clone(), or_dash(total.deployment.as_ref())]
}

/// What the attempts of each handler have sent to the service.
fn bytes(totals: &[HandlerFigures]) -> String {
    let rows = totals.iter().map(|total| {
        let figures = &total.counts;
        let each = |bytes: Option<u64>, per: Option<u64>| bytes?.checked_div(per?);
        let state = each(figures.state_bytes, figures.attempts);
        if let Some(state) = state.filter(|bytes| *bytes >= LARGE_STATE_BYTES) {
            note!(
                "hint: each attempt of {} receives {} of state; \
                 enable lazy state in the SDK to send only the entries that it reads",
                total.handler,
                size(state)
            );
        }
        let counts = [figures.attempts, figures.replays].map(or_dash);
        let sizes = [
            figures.sent_bytes,
            each(figures.sent_bytes, figures.attempts),
            state,
            each(figures.replayed_bytes, figures.replays),
            figures.largest_journal_bytes,
        ];
        [&names(total)[..], &counts, &sizes.map(|bytes| or_dash(bytes.map(size)))].concat()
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
