//! `abide dev`: runs a server on this machine for the development of services.
//!
//! Start at [`run`]. [`process`] starts the server, [`service`] registers services when they change, and [`calls`]
//! finds out what their handlers do. All of them report [`event`]s, which one loop prints.

mod calls;
mod event;
mod process;
mod service;

use std::ffi::OsString;
use std::io;
use std::net::IpAddr;
use std::process::Stdio;

use abide_terminal::piece;
use tokio::process::{Child, Command};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use self::event::Event;
use self::process::Cluster;
use crate::cli::{Dev, Target};
use crate::failure::Failure;
use crate::server::Server;

/// Events that wait to be printed. A full queue slows down the watchers.
const MAX_EVENTS: usize = 100;
/// The service to register if the command line has none.
const DEFAULT_SERVICE: &str = "9080";

/// Runs until the user or the server ends it.
pub(crate) async fn run(options: &Dev, json: bool) -> Result<(), Failure> {
    let services = match options.services.as_slice() {
        [] => vec![service::url(DEFAULT_SERVICE)?],
        services => services
            .iter()
            .map(|text| service::url(text))
            .collect::<Result<_, _>>()?,
    };
    let target = target(options);
    let server = Server::new(&target)?;
    let mut process = Cluster::start(options)?;
    let mut signals = Signals::new().map_err(|source| Failure::Io {
        what: "listen for signals".to_owned(),
        source,
    })?;
    let service = start_service(&options.command)?;
    let result = tokio::select! {
        result = serve(&mut process, &server, services, &target, json) => result,
        () = signals.next() => Ok(()),
    };
    process::terminate(
        service
            .and_then(|it| it.id())
            .map(|group| format!("-{group}")),
    )
    .await;
    process.stop().await;
    result
}

/// Starts the user's command, if there is one. It gets a process group, because tools such as npm start further processes.
fn start_service(command: &[OsString]) -> Result<Option<Child>, Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Ok(None);
    };
    let mut command = Command::new(program);
    // The events have stdout for themselves.
    command
        .args(arguments)
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(io::stderr());
    command.spawn().map(Some).map_err(|source| Failure::Io {
        what: format!("start {}", program.display()),
        source,
    })
}

async fn serve(
    process: &mut Cluster,
    server: &Server,
    services: Vec<reqwest::Url>,
    target: &Target,
    json: bool,
) -> Result<(), Failure> {
    process.wait_until_serving(server).await?;
    let ready = Event::Ready {
        ingress: target.ingress.clone(),
        admin: target.admin.clone(),
        log: process.log().to_owned(),
    };
    piece(&ready.line(json)).map_err(Failure::Output)?;

    let (events, mut happened) = mpsc::channel(MAX_EVENTS);
    // Dropping the set ends the watchers.
    let mut watchers = JoinSet::new();
    for url in services {
        watchers.spawn(service::watch(server.clone(), url, events.clone()));
    }
    watchers.spawn(calls::watch(server.clone(), events));
    loop {
        tokio::select! {
            Some(event) = happened.recv() => {
                let is_open = piece(&event.line(json)).map_err(Failure::Output)?;
                if !is_open {
                    return Ok(());
                }
            }
            failure = process.exited() => return Err(failure),
        }
    }
}

/// The signals that end this program.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }
}

/// The URLs of the server.
fn target(options: &Dev) -> Target {
    let host = match options.bind_ip {
        ip if ip.is_loopback() || ip.is_unspecified() => "localhost".to_owned(),
        IpAddr::V6(ip) => format!("[{ip}]"),
        IpAddr::V4(ip) => ip.to_string(),
    };
    Target {
        admin: format!("http://{host}:{}", options.admin_port),
        ingress: format!("http://{host}:{}", options.ingress_port),
        token: None,
        cacert: None,
    }
}
