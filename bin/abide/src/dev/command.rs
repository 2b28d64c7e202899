//! Runs the command that starts the user's service, and reports each of its exits. Start at [`UserCommand::keep_running`].

use std::convert::Infallible;
use std::ffi::OsString;
use std::future::pending;
use std::time::Duration;

use rustix::process::Signal;
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep, timeout};

use super::event::Event;
use crate::failure::Failure;
use crate::local::endpoint::Endpoint;
use crate::local::process::{PORT_VARIABLE, Process, command};

/// Pause between two looks at whether the command listens.
const INTERVAL: Duration = Duration::from_millis(250);
/// Other ports are reported after so many looks, because a service can open one shortly before its own.
const LOOKS_ELSEWHERE: u64 = 4;
/// Pause before a restart. It doubles while the command keeps failing.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// The command is killed if it does not stop within this time.
const STOP_WITHIN: Duration = Duration::from_secs(3);

/// The command after `--`.
pub(super) struct UserCommand<'a> {
    words: &'a [OsString],
    /// Where it is expected to listen. `None` if there is no command.
    service: Option<Endpoint>,
    process: Option<Process>,
    has_listened: bool,
}

impl<'a> UserCommand<'a> {
    pub(super) fn new(words: &'a [OsString], service: Option<Endpoint>) -> Self {
        Self {
            words,
            service,
            process: None,
            has_listened: false,
        }
    }

    /// Starts the command again when it fails, so that calls continue. Fails if it has never listened.
    pub(super) async fn keep_running(
        &mut self,
        events: Sender<Event>,
    ) -> Result<Infallible, Failure> {
        let Some(service) = self.service.clone() else {
            return pending().await;
        };
        let words: Vec<_> = self.words.iter().map(|it| it.to_string_lossy()).collect();
        let command = words.join(" ");
        let mut pause = PAUSE_MIN;
        loop {
            let start = Instant::now();
            let code = self.run_once(&service, &events).await?;
            if code != 0 && !self.has_listened {
                return Err(Failure::Negative {
                    message: format!(
                        "`{command}` exited with code {code} before it listened at {}",
                        service.base()
                    ),
                    hint: Some("fix the error in its output above, and run this again".to_owned()),
                });
            }
            if PAUSE_MAX < start.elapsed() {
                pause = PAUSE_MIN;
            }
            let exited = Event::CommandExited {
                command: command.clone(),
                code,
                restart_ms: u64::try_from(pause.as_millis()).ok().filter(|_| code != 0),
            };
            let _ = events.send(exited).await;
            if code == 0 {
                // It may have started the service in the background.
                return pending().await;
            }
            self.stop().await;
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    /// Ends the command and the processes that it has started.
    pub(super) async fn stop(&mut self) {
        if let Some(process) = &mut self.process {
            process.stop(Signal::TERM, STOP_WITHIN).await;
        }
    }

    /// Returns the exit code.
    async fn run_once(
        &mut self,
        service: &Endpoint,
        events: &Sender<Event>,
    ) -> Result<u8, Failure> {
        let port = service.local_port();
        let mut command = command(self.words);
        command.envs(port.map(|port| (PORT_VARIABLE, port.to_string())));
        let process = self.process.insert(Process::service(&mut command)?);
        let mut looks_elsewhere = 0;
        while service.connect().await.is_none() {
            if let Ok(code) = timeout(INTERVAL, process.exited()).await {
                return code;
            }
            if let Some(expected) = port
                && let Some(ports) = process.ports_other_than(expected)
            {
                looks_elsewhere += 1;
                if looks_elsewhere == LOOKS_ELSEWHERE {
                    let _ = events.send(Event::OtherPort { expected, ports }).await;
                }
            }
        }
        self.has_listened = true;
        process.exited().await
    }
}
