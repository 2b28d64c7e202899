//! Starts the services under test, and waits until they listen. Start at [`Service::start`].

use std::fs::File;
use std::future::pending;
use std::time::Duration;

use abide_admin_types::services::ServiceMetadata;
use abide_terminal::note;
use futures::stream::{FuturesUnordered, StreamExt as _};
use rustix::process::Signal;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use crate::cli::Test;
use crate::failure::Failure;
use crate::local::endpoint::{Endpoint, PATH_HINT};
use crate::local::process::{PORT_VARIABLE, Process};
use crate::local::project::{FILE, Source, listed_services};
use crate::server::Server;

/// Pause between two looks at whether a service listens.
const INTERVAL: Duration = Duration::from_millis(20);
/// Pause between two looks at its other ports, which cost more.
const PORTS_INTERVAL: Duration = Duration::from_secs(1);
/// A slow start is reported after so many of these looks. It is not an error, because the command may compile.
const LOOKS_SLOW: u32 = 3;
/// A service may have ignored its port after so many of these looks have found only others.
const LOOKS_ELSEWHERE: u32 = 3;
/// The wait then ends after so many, so that a service with a fixed port does not hang a CI job.
const LOOKS_ELSEWHERE_MAX: u32 = 600;
/// A service is killed if it does not stop within this time. It has nothing to finish.
const STOP_WITHIN: Duration = Duration::from_millis(300);

/// A service under test.
pub(super) struct Service {
    endpoint: Endpoint,
    /// Its command and process, unless it was running before.
    started: Option<(String, Process)>,
}

/// The services of the command line, or else those of the project.
pub(super) fn sources(options: &Test) -> Result<Vec<Source>, Failure> {
    let sources = match &options.services[..] {
        [] => listed_services(&options.path)?,
        services => {
            services.iter().map(|service| Source::parse(service.clone(), &options.path)).collect::<Result<_, _>>()?
        }
    };
    if sources.is_empty() {
        let hint = format!("name its command, as in `--service 'npm start'`, or in {FILE}");
        if options.repeat_steps {
            let message = "`--repeat-steps` needs a service".to_owned();
            return Err(Failure::Usage { message, hint });
        }
        note!("warning: no service is registered; {hint}");
    }
    Ok(sources)
}

impl Service {
    /// Starts the command, if there is one, with `port` and further variables in its environment.
    pub(super) fn start(
        source: Source,
        port: u16,
        variables: &[(&str, String)],
        log: Option<&File>,
    ) -> Result<Self, Failure> {
        let (endpoint, started) = match source {
            Source::Running(endpoint) => (endpoint, None),
            Source::Command { text, path } => {
                let mut command = Command::new("sh");
                command.args(["-c", &text]).envs(variables.iter().cloned());
                let process = Process::service(command.env(PORT_VARIABLE, port.to_string()), log)?;
                (Endpoint::parse(&port.to_string())?.below(&path).started_here(), Some((text, process)))
            }
        };
        Ok(Self { endpoint, started })
    }

    /// Waits until the service answers a discovery.
    pub(super) async fn discover(&mut self, server: &Server) -> Result<(Endpoint, Vec<ServiceMetadata>), Failure> {
        self.until_listening().await?;
        let mut endpoint = self.endpoint.clone();
        let found = tokio::select! {
            found = endpoint.discover(server) => found,
            failure = self.exited() => return Err(failure),
        };
        let found = found.map_err(|failure| Failure::Negative {
            message: format!("cannot register the services at {}: {failure}", endpoint.base()),
            hint: Some(format!("check that the endpoint of an SDK listens there; {PATH_HINT}")),
        })?;
        Ok((endpoint, found))
    }

    pub(super) async fn stop(&mut self) {
        if let Some((_, process)) = &mut self.started {
            process.stop(Signal::TERM, STOP_WITHIN).await;
        }
    }

    async fn until_listening(&mut self) -> Result<(), Failure> {
        let (Some((command, process)), Some(port)) = (&mut self.started, self.endpoint.local_port()) else {
            return Ok(());
        };
        let start = Instant::now();
        let mut looks = 0;
        let mut looks_elsewhere = 0;
        while self.endpoint.connect().await.is_none() {
            if let Ok(code) = timeout(INTERVAL, process.exited()).await {
                return Err(exit(command, code));
            }
            if start.elapsed() < PORTS_INTERVAL * (looks + 1) {
                continue;
            }
            looks += 1;
            if looks == LOOKS_SLOW {
                note!("waiting until `{command}` listens on {PORT_VARIABLE}={port}");
            }
            let Some(ports) = process.ports_other_than(port) else {
                looks_elsewhere = 0;
                continue;
            };
            looks_elsewhere += 1;
            if looks_elsewhere == LOOKS_ELSEWHERE_MAX {
                return Err(Failure::Negative {
                    message: format!("`{command}` has not begun to listen on port {port} within ten minutes"),
                    hint: Some(format!("listen on the port in the variable {PORT_VARIABLE}")),
                });
            } else if looks_elsewhere == LOOKS_ELSEWHERE {
                // That can be the port of a build tool, such as the daemon of Gradle.
                note!(
                    "warning: `{command}` listens on port {ports}, not on {port}; still waiting\n\
                     hint: listen on the port in the variable {PORT_VARIABLE}"
                );
            }
        }
        Ok(())
    }

    /// Waits until the command exits, which it should not.
    async fn exited(&mut self) -> Failure {
        match &mut self.started {
            Some((command, process)) => exit(command, process.exited().await),
            None => pending().await,
        }
    }
}

/// Waits until a service exits. Its calls would otherwise wait forever.
pub(super) async fn first_exit(services: &mut [Service]) -> Failure {
    let mut exits: FuturesUnordered<_> = services.iter_mut().map(Service::exited).collect();
    match exits.next().await {
        Some(failure) => failure,
        None => pending().await,
    }
}

fn exit(command: &str, code: Result<u8, Failure>) -> Failure {
    match code {
        Ok(code) => Failure::Negative {
            message: format!("the service `{command}` exited with code {code}"),
            hint: Some("see its output above; it has to run until the tests end".to_owned()),
        },
        Err(failure) => failure,
    }
}
