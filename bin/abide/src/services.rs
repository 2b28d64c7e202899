//! `abide services`: lists, shows, registers and moves services.

mod listing;
mod moving;
mod register;
mod retain;
mod versions;

use abide_admin_types::figures::{HandlerFigures, ServiceFigures};
use abide_admin_types::services::{ListServicesResponse, ServiceMetadata, ServiceType};
use abide_input::names::closest;
use abide_terminal::{inline, json_lines, note, or_dash, short_duration, size, table};

pub(crate) use self::listing::{all, handler_names};
use self::listing::{get_of, overview};
use crate::cli::{Cli, Services, ServicesCommand};
use crate::failure::Failure;
use crate::json::{WithJson, items};
use crate::server::{Server, parameters, route};

/// From this much state in an attempt on average, `figures` suggests lazy state.
const LARGE_STATE_BYTES: u64 = 100_000;

/// Runs `abide services`.
pub(crate) async fn run(server: &Server, options: &Services, cli: &Cli) -> Result<String, Failure> {
    let json = cli.json;
    match &options.command {
        None | Some(ServicesCommand::List) => list(server, json).await,
        Some(ServicesCommand::Show { service }) => show(server, service, json).await,
        Some(ServicesCommand::Figures { service, last }) => figures(server, service, last, json).await,
        Some(ServicesCommand::Versions { service }) => {
            check_names(server, service.as_deref(), None).await?;
            versions::count(server, service.as_deref(), json).await
        }
        Some(ServicesCommand::Retain { services, retention }) => {
            retain::retain(server, services, *retention, json).await
        }
        Some(ServicesCommand::Move(options)) => moving::run(server, options, cli).await,
        Some(ServicesCommand::Register(options)) => register::register(server, options, json).await,
    }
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
        let failed = figures.failed.saturating_sub(figures.cancelled);
        let counts =
            [figures.succeeded, failed, figures.cancelled, figures.failed_attempts].map(|count| count.to_string());
        let times =
            [figures.p50_ms, figures.p99_ms].map(|ms| or_dash(ms.map(|millis| short_duration(millis.ceil() as u64))));
        [&names(total)[..], &counts, &times].concat()
    });
    let times =
        table(&["HANDLER", "DEPLOYMENT", "SUCCEEDED", "FAILED", "CANCELLED", "FAILED ATTEMPTS", "MEDIAN", "P99"], rows);
    Ok(format!("{times}\n{}", bytes(&totals)))
}

fn names(total: &HandlerFigures) -> [String; 2] {
    [total.handler.clone(), or_dash(total.deployment.as_ref())]
}

/// What the attempts of each handler have sent to the service.
fn bytes(totals: &[HandlerFigures]) -> String {
    let rows = totals.iter().map(|total| {
        let figures = &total.counts;
        let state = figures.state_bytes.checked_div(figures.attempts);
        if let Some(state) = state.filter(|bytes| *bytes >= LARGE_STATE_BYTES) {
            note!(
                "hint: each attempt of {} receives {} of state; \
                 enable lazy state in the SDK to send only the entries that it reads",
                total.handler,
                size(state)
            );
        }
        let counts = [figures.attempts, figures.replays].map(|count| count.to_string());
        let sizes = [
            Some(figures.sent_bytes),
            figures.sent_bytes.checked_div(figures.attempts),
            state,
            figures.replayed_bytes.checked_div(figures.replays),
            Some(figures.largest_journal_bytes),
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
