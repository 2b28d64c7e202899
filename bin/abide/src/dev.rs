//! `abide dev`: runs a server on this machine for the development of services.
//!
//! Start at [`run`]. [`ports`] refuses ports in use, [`command`] runs the user's command, and [`service`] registers services
//! when they change. [`calls`], [`deadlocks`] and [`replays`] find out what their handlers do. All of them report
//! [`event`]s, which one loop prints.

pub(crate) mod calls;
mod command;
pub(crate) mod deadlocks;
pub(crate) mod event;
mod ports;
mod replays;
mod service;

use std::net::IpAddr;

use abide_terminal::piece;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::JoinSet;

use self::command::UserCommand;
use self::event::{Change, Event};
use crate::cli::{Dev, Target};
use crate::failure::Failure;
use crate::local::cluster::{Cluster, Layout};
use crate::local::endpoint::Endpoint;
use crate::local::process::PORT_VARIABLE;
use crate::local::signals::{ENDING, Signals};
use crate::server::Server;

/// Events that wait to be printed. A full queue slows down the watchers.
pub(crate) const MAX_EVENTS: usize = 100;
/// The service to register if neither the command line nor the environment has one.
const DEFAULT_SERVICE: &str = "9080";

/// Runs until the user or the server ends it, or the user's command fails to start.
pub(crate) async fn run(options: &Dev, json: bool) -> Result<(), Failure> {
    let services = services(options)?;
    let own = services.first().filter(|_| !options.command.is_empty());
    ports::check(options, own).await?;
    let mut signals = Signals::new(&ENDING)?;
    let mut command = UserCommand::new(&options.command, own.cloned());
    let mut cluster = Cluster::start(&layout(options))?;
    let (events, happened) = mpsc::channel(MAX_EVENTS);
    let result = tokio::select! {
        // Ctrl-C also ends the server, which is then not a failure.
        biased;
        _ = signals.next() => Ok(()),
        result = command.keep_running(events.clone()) => result.map(|never| match never {}),
        result = serve(&mut cluster, options, services, (events, happened), json) => result,
    };
    command.stop().await;
    cluster.stop().await;
    result
}

async fn serve(
    cluster: &mut Cluster,
    options: &Dev,
    services: Vec<Endpoint>,
    (events, mut happened): (Sender<Event>, Receiver<Event>),
    json: bool,
) -> Result<(), Failure> {
    let target = target(options);
    let server = Server::new(&target)?;
    cluster.wait_until_serving(&server).await?;
    let ready = Event::Ready {
        ingress: target.ingress,
        admin: target.admin,
        log: cluster.log().to_owned(),
    };
    piece(&ready.line(json)).map_err(Failure::Output)?;

    // Dropping the set ends the watchers.
    let mut watchers = JoinSet::new();
    for endpoint in services {
        watchers.spawn(service::watch(server.clone(), endpoint, events.clone()));
    }
    let (completed, to_replay) = mpsc::channel(MAX_EVENTS);
    if !options.no_replay {
        watchers.spawn(replays::check(server.clone(), to_replay, events.clone()));
    }
    watchers.spawn(deadlocks::watch(server.clone(), events.clone()));
    watchers.spawn(calls::watch(server, events));
    loop {
        let event = tokio::select! {
            Some(event) = happened.recv() => event,
            failure = cluster.exited() => return Err(failure),
        };
        if !piece(&event.line(json)).map_err(Failure::Output)? {
            return Ok(());
        }
        if let Event::Call(call) = event
            && matches!(
                call.change,
                Change::Succeeded { .. } | Change::Failed { .. }
            )
        {
            // Under load, a sample is enough.
            let _ = completed.try_send(call);
        }
    }
}

fn services(options: &Dev) -> Result<Vec<Endpoint>, Failure> {
    if options.services.is_empty() {
        let port = std::env::var(PORT_VARIABLE).ok();
        let port = port.filter(|port| port.parse::<u16>().is_ok());
        return Ok(vec![Endpoint::parse(
            port.as_deref().unwrap_or(DEFAULT_SERVICE),
        )?]);
    }
    options
        .services
        .iter()
        .map(|it| Endpoint::parse(it))
        .collect()
}

fn layout(options: &Dev) -> Layout {
    Layout {
        data: options.data.clone(),
        nodes: options.nodes,
        partitions: 4,
        bind_ip: options.bind_ip,
        ingress_port: options.ingress_port,
        admin_port: options.admin_port,
        node_port: options.node_port,
        defaults: Vec::new(),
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
