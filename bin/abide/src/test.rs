//! `abide test`: runs the user's tests beside a temporary node.
//!
//! Start at [`run`]. [`services`] starts and registers the services, with a [`relay`] before them that forces replays
//! and repeats steps. [`sleeps`] ends long waits, and [`findings`] reports the faults of handlers.

mod findings;
mod relay;
mod services;
mod sleeps;

use std::io::{self, IsTerminal as _};
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use abide_terminal::{inline, note};
use rustix::process::Signal;
use tokio::process::Command;
use tokio::task::JoinSet;

use self::findings::Findings;
use self::relay::Relay;
use self::services::Service;
use crate::cli::{ADMIN_VARIABLE, INGRESS_VARIABLE, Target, Test};
use crate::dev::event::OPEN_STEP_HINT;
use crate::dev::open_steps;
use crate::failure::Failure;
use crate::local::cluster::{Cluster, Layout};
use crate::local::log::ServiceLog;
use crate::local::process::{Process, code_of_signal, command};
use crate::local::project::Source;
use crate::local::signals::Signals;
use crate::server::Server;

/// Options of the node: a failing handler ends within seconds, so that its test fails instead of waiting.
const SETTINGS: [(&str, &str); 6] = [
    ("ABIDE_DEFAULT_RETRY_POLICY__INITIAL_INTERVAL", "50ms"),
    ("ABIDE_DEFAULT_RETRY_POLICY__MAX_INTERVAL", "200ms"),
    ("ABIDE_DEFAULT_RETRY_POLICY__MAX_ATTEMPTS", "10"),
    ("ABIDE_DEFAULT_RETRY_POLICY__ON_MAX_ATTEMPTS", "kill"),
    ("ABIDE_WORKER__INVOKER__FAILING_RETRIES_PER_SECOND", "1000"),
    // The path of a socket has a short limit, which a temporary folder can exceed.
    ("ABIDE_LISTEN_MODE", "tcp"),
];
/// Forces replays also of services that the tests register themselves.
const REPLAY_SETTING: (&str, &str) = ("ABIDE_WORKER__INVOKER__INACTIVITY_TIMEOUT", "0s");
/// The tests are killed if they do not stop within this time after a signal.
const STOP_WITHIN: Duration = Duration::from_secs(3);

/// Runs the tests and returns their exit code. Leaves no process and no data behind.
pub(crate) async fn run(options: &Test) -> Result<u8, Failure> {
    let sources = services::sources(options)?;
    let mut signals = Signals::new()?;
    let mut ports = FreePorts::default();
    let layout = layout(options, &mut ports)?;
    let service_ports = sources.iter().map(|_| ports.take());
    let service_ports: Vec<u16> = service_ports.collect::<Result<_, _>>()?;
    drop(ports);
    let mut session = Session {
        options,
        target: target(&layout),
        cluster: Cluster::start(&layout)?,
        services: Vec::new(),
        log: (!options.logs).then(ServiceLog::new).transpose()?,
        findings: Findings::default(),
        tests: None,
        tasks: JoinSet::new(),
    };
    let (result, signal) = tokio::select! {
        // Ctrl-C also ends the node, which is then not a failure.
        biased;
        signal = signals.next() => (Ok(code_of_signal(signal.as_raw())), signal),
        result = session.run(sources.into_iter().zip(service_ports)) => (result, Signal::TERM),
    };
    let log = session.log.take();
    let findings = session.findings.clone();
    session.stop(signal).await;
    if let Some(log) = log.filter(|_| !matches!(result, Ok(0)) || findings.has_faults()) {
        log.show("the services; `--logs` shows it while the tests run");
    }
    result.map(|code| findings.verdict(code))
}

/// Everything that has to be stopped at the end.
struct Session<'a> {
    options: &'a Test,
    target: Target,
    cluster: Cluster,
    services: Vec<Service>,
    /// `None` if the services write to the terminal.
    log: Option<ServiceLog>,
    findings: Findings,
    tests: Option<Process>,
    tasks: JoinSet<()>,
}

impl Session<'_> {
    async fn run(&mut self, sources: impl Iterator<Item = (Source, u16)>) -> Result<u8, Failure> {
        let server = Server::new(&self.target)?;
        let variables = [(ADMIN_VARIABLE, self.target.admin.clone()), (INGRESS_VARIABLE, self.target.ingress.clone())];
        for (source, port) in sources {
            let log = self.log.as_ref().map(ServiceLog::file);
            self.services.push(Service::start(source, port, &variables, log)?);
        }
        self.cluster.wait_until_serving(&server).await?;
        let findings = self.findings.clone();
        self.register(&server, &findings).await?;
        self.tasks.spawn(findings.clone().watch(server.clone()));
        if let Some(after) = self.options.skip_sleeps {
            self.tasks.spawn(sleeps::skip(server.clone(), after));
        }

        let tests = start_tests(command(&self.options.command).envs(variables))?;
        let code = tokio::select! {
            code = self.tests.insert(tests).exited() => code?,
            failure = self.cluster.exited() => return Err(failure),
            failure = services::first_exit(&mut self.services) => return Err(failure),
        };
        for call in open_steps::find(&server, None).await {
            note!("warning: {} {}\nhint: {OPEN_STEP_HINT}", inline(&call.target), call.change);
        }
        Ok(code)
    }

    async fn register(&mut self, server: &Server, findings: &Findings) -> Result<(), Failure> {
        let Test { replay, repeat_steps, .. } = *self.options;
        for service in &mut self.services {
            let (mut endpoint, found) = service.discover(server).await?;
            if replay || repeat_steps {
                let relay = Relay::new(&endpoint, &found, repeat_steps, findings.clone())?;
                endpoint = relay.listen(&mut self.tasks).await?;
            }
            endpoint.register(server).await?;
        }
        Ok(())
    }

    async fn stop(mut self, signal: Signal) {
        if let Some(tests) = &mut self.tests {
            tests.stop(signal, STOP_WITHIN).await;
        }
        self.tasks.shutdown().await;
        self.cluster.stop(Some(signal)).await;
        futures::future::join_all(self.services.iter_mut().map(Service::stop)).await;
    }
}

/// A debugger or a watch mode needs the terminal. Without one, a process group also catches what the tests leave
/// running.
fn start_tests(command: &mut Command) -> Result<Process, Failure> {
    if io::stdin().is_terminal() { Process::in_foreground(command) } else { Process::in_own_group(command) }
}

/// Ports that the system has chosen. They stay reserved until this is dropped, so that they differ.
#[derive(Default)]
struct FreePorts(Vec<TcpListener>);

impl FreePorts {
    fn take(&mut self) -> Result<u16, Failure> {
        let mut take = || {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            let port = listener.local_addr()?.port();
            self.0.push(listener);
            Ok(port)
        };
        take().map_err(Failure::cannot("find a free port"))
    }
}

fn layout(options: &Test, ports: &mut FreePorts) -> Result<Layout, Failure> {
    let replays = (options.replay || options.repeat_steps).then_some(REPLAY_SETTING);
    Ok(Layout {
        data: None,
        nodes: 1,
        partitions: 1,
        bind_ip: Ipv4Addr::LOCALHOST.into(),
        ingress_port: ports.take()?,
        admin_port: ports.take()?,
        node_port: ports.take()?,
        defaults: SETTINGS.into_iter().chain(replays).collect(),
    })
}

fn target(layout: &Layout) -> Target {
    Target {
        admin: format!("http://{}:{}", layout.bind_ip, layout.admin_port),
        ingress: format!("http://{}:{}", layout.bind_ip, layout.ingress_port),
        token: None,
        cacert: None,
    }
}
