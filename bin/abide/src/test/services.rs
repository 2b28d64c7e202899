//! Starts the services under test, and waits until they listen. Start at [`Source::all`].

use std::future::pending;
use std::time::Duration;
use std::{fs, io};

use abide_input::text;
use abide_terminal::note;
use futures::stream::{FuturesUnordered, StreamExt as _};
use rustix::process::Signal;
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use crate::cli::Test;
use crate::failure::Failure;
use crate::local::endpoint::Endpoint;
use crate::local::process::{PORT_VARIABLE, Process};
use crate::server::Server;

/// Names the services if the command line does not.
const FILE: &str = "abide-test.toml";
/// Pause between two looks at whether a service listens.
const INTERVAL: Duration = Duration::from_millis(20);
/// Pause between two looks at its other ports, which cost more.
const PORTS_INTERVAL: Duration = Duration::from_secs(1);
/// A slow start is reported after so many of these looks. It is not an error, because the command may compile.
const LOOKS_SLOW: u32 = 3;
/// A service has ignored its port after so many of these looks have found only others.
const LOOKS_ELSEWHERE: u32 = 3;
/// A service is killed if it does not stop within this time. It has nothing to finish.
const STOP_WITHIN: Duration = Duration::from_millis(300);

/// Where a service comes from.
pub(super) enum Source {
    /// A shell command that starts it.
    Command(String),
    /// It runs already, perhaps in a debugger.
    Running(Endpoint),
}

/// A service under test.
pub(super) struct Service {
    endpoint: Endpoint,
    /// Its command and process, unless it was running before.
    started: Option<(String, Process)>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    services: Vec<String>,
}

impl Source {
    /// The services of the command line, or else those of the file.
    pub(super) fn all(options: &Test) -> Result<Vec<Self>, Failure> {
        let services = match &options.services[..] {
            [] => read_file()?.services,
            services => services.to_vec(),
        };
        if services.is_empty() {
            let hint = format!("name its command, as in `--service 'npm start'`, or in {FILE}");
            if options.repeat_steps {
                let message = "`--repeat-steps` needs a service".to_owned();
                return Err(Failure::Usage { message, hint });
            }
            note!("warning: no service is registered; {hint}");
        }
        services.into_iter().map(Self::parse).collect()
    }

    fn parse(text: String) -> Result<Self, Failure> {
        let is_word = !text.contains(char::is_whitespace);
        let has_port = (text.rsplit(':').next()).is_some_and(|it| it.parse::<u16>().is_ok());
        match is_word && (has_port || text.contains("://")) {
            true => Endpoint::parse(&text).map(Self::Running),
            false => Ok(Self::Command(text)),
        }
    }

    /// Starts the command, if there is one, with `port` and further variables in its environment.
    pub(super) fn start(self, port: u16, variables: &[(&str, String)]) -> Result<Service, Failure> {
        let (endpoint, started) = match self {
            Self::Running(endpoint) => (endpoint, None),
            Self::Command(text) => {
                let mut command = Command::new("sh");
                command.args(["-c", &text]).envs(variables.iter().cloned());
                let process = Process::service(command.env(PORT_VARIABLE, port.to_string()))?;
                (Endpoint::parse(&port.to_string())?, Some((text, process)))
            }
        };
        Ok(Service { endpoint, started })
    }
}

impl Service {
    /// Waits until the service answers a discovery.
    pub(super) async fn discover(&mut self, server: &Server) -> Result<Endpoint, Failure> {
        self.until_listening().await?;
        let mut endpoint = self.endpoint.clone();
        let found = tokio::select! {
            found = endpoint.discover(server) => found,
            failure = self.exited() => return Err(failure),
        };
        found.map_err(|failure| Failure::Negative {
            message: format!(
                "cannot register the services at {}: {failure}",
                endpoint.base()
            ),
            hint: Some("check that the endpoint of an SDK listens there".to_owned()),
        })?;
        Ok(endpoint)
    }

    pub(super) async fn stop(&mut self) {
        if let Some((_, process)) = &mut self.started {
            process.stop(Signal::TERM, STOP_WITHIN).await;
        }
    }

    async fn until_listening(&mut self) -> Result<(), Failure> {
        let (Some((command, process)), Some(port)) =
            (&mut self.started, self.endpoint.local_port())
        else {
            return Ok(());
        };
        let (start, mut looks, mut looks_elsewhere) = (Instant::now(), 0, 0);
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
            if looks_elsewhere == LOOKS_ELSEWHERE {
                return Err(Failure::Negative {
                    message: format!("`{command}` listens on port {ports}, not on {port}"),
                    hint: Some(format!(
                        "listen on the port in the variable {PORT_VARIABLE}"
                    )),
                });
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

fn read_file() -> Result<File, Failure> {
    let content = match fs::read(FILE).and_then(|bytes| text::decode(&bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(File::default()),
        content => content.map_err(Failure::cannot(&format!("read {FILE}")))?,
    };
    toml::from_str(&content).map_err(|error| Failure::Usage {
        message: format!("invalid {FILE}: {}", error.message()),
        hint: r#"write a line such as: services = ["npm start"]"#.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_a_command_unless_it_is_an_address() {
        let parse = |text: &str| Source::parse(text.to_owned());
        for address in ["9080", "localhost:9080", "http://shop/api"] {
            assert!(
                matches!(parse(address), Ok(Source::Running(_))),
                "{address}"
            );
        }
        for command in [
            "npm start",
            "./serve",
            "serve",
            "hypercorn app -b localhost:9080",
        ] {
            assert!(
                matches!(parse(command), Ok(Source::Command(_))),
                "{command}"
            );
        }
    }
}
