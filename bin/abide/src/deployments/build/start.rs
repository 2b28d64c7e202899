//! Starts a build, and finds its endpoint. Start at [`spawn`].

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use abide_input::text;
use abide_terminal::note;
use reqwest::StatusCode;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::{Check, KEY_VARIABLE, TOKEN_VARIABLE, Target};
use crate::failure::Failure;
use crate::local::log::ServiceLog;
use crate::local::process::{PORT_VARIABLE, Process, command};
use crate::local::sockets;
use crate::replayer::{Discovered, Replayer, RequestError, UNSIGNED_HINT};

/// Pause between two searches for the endpoint.
const INTERVAL: Duration = Duration::from_millis(100);
/// The time for one port to answer.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the user learns what the check waits for.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
/// The time for a build to answer. It is long, because the command may compile.
const START_TIMEOUT: Duration = Duration::from_secs(600);

const ADDRESS_HINT: &str = "set `--path` if a web framework serves the handlers at a path, \
    and `--port` if they do not listen on the port in the variable PORT";

/// The port that the build is asked to use.
pub(super) async fn port(options: &Check) -> Result<u16, Failure> {
    let Some(port) = options.port else {
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        return Ok(address.map_err(Failure::cannot("find a free port"))?.port());
    };
    // The check would test that program, which may well be the old code.
    if TcpStream::connect(("localhost", port)).await.is_ok() {
        return Err(Failure::Negative {
            message: format!("cannot start the build: another program listens on port {port}"),
            hint: Some("stop that program, or choose another port".to_owned()),
        });
    }
    Ok(port)
}

/// Starts the build without the credentials for the cluster. With a connect key, an SDK could take real attempts.
pub(super) fn spawn(options: &Check, port: u16, target: &Target, log: &ServiceLog) -> Result<Process, Failure> {
    let mut command = command(&options.command);
    command.env_remove(TOKEN_VARIABLE).env_remove(KEY_VARIABLE);
    // With `--token "$SECRET"`, the variable has another name.
    if let Some(token) = target.token.as_deref().map(text::token).filter(|token| !token.is_empty()) {
        for (name, _) in std::env::vars_os().filter(|(_, value)| value.to_str().map(text::token) == Some(token)) {
            command.env_remove(name);
        }
    }
    Process::service(command.env(PORT_VARIABLE, port.to_string()), Some(log.file()))
}

/// Waits until the build answers a discovery, at `port` or at another port of its processes.
pub(super) async fn discover(options: &Check, port: u16, process: u32) -> Result<(Replayer, Discovered), Failure> {
    let started_at = Instant::now();
    let mut reminded_at = started_at;
    let mut state = format!("nothing answers on port {port}");
    while started_at.elapsed() < START_TIMEOUT {
        let mut refusal = None;
        for candidate in candidates(options, port, process) {
            let base = format!("http://localhost:{candidate}{}", options.path.as_deref().unwrap_or_default());
            let error = match timeout(DISCOVERY_TIMEOUT, discover_at(&base)).await {
                Ok(Ok(found)) => return Ok(found),
                Ok(Err(RequestError::Connection(_))) | Err(_) => continue,
                Ok(Err(error)) => error,
            };
            let hint = if error.is_denied() { UNSIGNED_HINT } else { ADDRESS_HINT };
            let message = format!("cannot discover the services at {base}: {error}");
            state = format!("{message}; {hint}");
            if is_final(&error, candidate == port) {
                refusal = Some(Failure::Negative { message, hint: Some(hint.to_owned()) });
            }
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        if reminded_at.elapsed() >= REMINDER_INTERVAL {
            reminded_at = Instant::now();
            note!("waiting for the build: {state}");
        }
        sleep(INTERVAL).await;
    }
    Err(Failure::Negative {
        message: "the build has not answered within ten minutes".to_owned(),
        hint: Some(ADDRESS_HINT.to_owned()),
    })
}

fn candidates(options: &Check, port: u16, process: u32) -> Vec<u16> {
    let mut ports = vec![port];
    if options.port.is_none() {
        // Only Linux tells the ports of a process.
        let listening = sockets::listening_ports(process).unwrap_or_default();
        ports.extend(listening.into_iter().filter(|other| *other != port));
    }
    ports
}

async fn discover_at(base: &str) -> Result<(Replayer, Discovered), RequestError> {
    let replayer = Replayer::connect(base).await?;
    let discovered = replayer.discover().await?;
    Ok((replayer, discovered))
}

/// Whether waiting cannot help. A server can be unavailable while it starts, and a port that the build has chosen itself
/// can be that of its metrics or of a build tool.
fn is_final(error: &RequestError, is_assigned_port: bool) -> bool {
    match error {
        RequestError::Connection(_) | RequestError::Status { status: StatusCode::SERVICE_UNAVAILABLE, .. } => false,
        RequestError::Status { is_from_sdk, .. } | RequestError::Manifest { is_from_sdk, .. } => {
            *is_from_sdk || is_assigned_port || error.is_denied()
        }
    }
}
