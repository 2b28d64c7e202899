//! `abide dev`: runs a server on this machine for the development of services.
//!
//! Start at [`run`]. [`plan`] chooses the services, [`command`] keeps them running, and [`service`] registers them when
//! they change. [`calls`], [`deadlocks`], [`open_steps`] and [`replays`] find out what their handlers do. All of them
//! report [`event`]s, which one loop prints.

pub(crate) mod calls;
mod command;
pub(crate) mod deadlocks;
pub(crate) mod event;
pub(crate) mod open_steps;
mod plan;
mod ports;
mod replays;
mod retries;
mod service;
mod sources;

use std::future::pending;
use std::sync::Arc;

use abide_local_cluster::{LocalCluster, LocalNode};
use abide_terminal::{note, piece};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::JoinSet;

use self::command::UserCommand;
use self::event::{Change, Event};
use self::plan::Plan;
use crate::cli::{Dev, Target};
use crate::failure::Failure;
use crate::local::cluster::{Cluster, Layout};
use crate::local::endpoint::Endpoint;
use crate::local::signals::Signals;
use crate::server::Server;

/// Events that wait to be printed. A full queue slows down the watchers.
pub(crate) const MAX_EVENTS: usize = 100;

/// Runs until the user or the server ends it, or a command of the user fails to start.
pub(crate) async fn run(options: &Dev, json: bool) -> Result<(), Failure> {
    let Plan { services, mut commands } = Plan::of(options).await?;
    let mut signals = Signals::new()?;
    let mut cluster = Cluster::start(&layout(options))?;
    let (events, happened) = mpsc::channel(MAX_EVENTS);
    let returned = Arc::new(Notify::new());
    let (result, signal) = tokio::select! {
        // Ctrl-C also ends the server, which is then not a failure.
        biased;
        signal = signals.next() => (Ok(()), Some(signal)),
        failure = first_failure(&mut commands, events.clone(), &returned) => (Err(failure), None),
        result = serve(&mut cluster, options, services, (events, happened), &returned, json) => (result, None),
    };
    futures::future::join_all(commands.iter_mut().map(UserCommand::stop)).await;
    cluster.stop(signal).await;
    result
}

/// Keeps the commands running.
async fn first_failure(commands: &mut [UserCommand], events: Sender<Event>, returned: &Arc<Notify>) -> Failure {
    let running = commands.iter_mut().map(|command| command.keep_running(events.clone(), Arc::clone(returned)));
    match running.collect::<FuturesUnordered<_>>().next().await {
        Some(Err(failure)) => failure,
        None => pending().await,
    }
}

async fn serve(
    cluster: &mut Cluster,
    options: &Dev,
    services: Vec<Endpoint>,
    (events, mut happened): (Sender<Event>, Receiver<Event>),
    returned: &Arc<Notify>,
    json: bool,
) -> Result<(), Failure> {
    let local = local_cluster(options);
    let server = Server::new(&Target::of(&local))?;
    cluster.wait_until_serving(&server).await?;
    let announcement = local.announce(options.admin_port);
    if let Err(error) = &announcement {
        note!(
            "warning: cannot record the ports of this server, so other commands find it only at the default ones: \
             {error}"
        );
    }
    let ready = Event::Ready {
        ingress: local.nodes[0].ingress.clone(),
        admin: local.nodes[0].admin.clone(),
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
    let (succeeded, to_examine) = mpsc::channel(MAX_EVENTS);
    watchers.spawn(open_steps::check(server.clone(), to_examine, events.clone()));
    watchers.spawn(retries::hurry(server.clone(), Arc::clone(returned)));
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
        // Under load, a sample of the calls is enough.
        match event {
            Event::Registered { .. } | Event::ServiceUp { .. } => returned.notify_one(),
            Event::Call(call) if matches!(call.change, Change::Succeeded { .. } | Change::Failed { .. }) => {
                let _ = succeeded.try_send(call.id.clone());
                let _ = completed.try_send(call);
            }
            _ => {}
        }
    }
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

/// The URLs of the nodes.
fn local_cluster(options: &Dev) -> LocalCluster {
    let node = |index: u16| {
        let ports = [options.ingress_port, options.admin_port, options.node_port];
        let [ingress, admin, node] = ports.map(|first| options.url(first.saturating_add(index)));
        LocalNode { ingress, admin, node }
    };
    LocalCluster {
        folder: std::env::current_dir().unwrap_or_default(),
        nodes: (0..options.nodes).map(node).collect(),
        ..LocalCluster::default()
    }
}
