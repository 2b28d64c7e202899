//! Keeps a command of the user running, so that calls continue while its service is edited. Start at
//! [`UserCommand::keep_running`].
//!
//! The command starts again when it exits, when a source file changes, and when its service stops listening. The last
//! case needs a rule of its own, because a watcher such as `node --watch` outlives a killed service and then waits for
//! a change.

use std::convert::Infallible;
use std::ffi::OsString;
use std::future::pending;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep, timeout};

use super::event::Event;
use super::sources::Sources;
use crate::cli::{ADMIN_VARIABLE, Dev, INGRESS_VARIABLE};
use crate::failure::Failure;
use crate::local::endpoint::Endpoint;
use crate::local::process::{PORT_VARIABLE, Process, command};

/// Pause between two looks at whether the service listens.
const INTERVAL: Duration = Duration::from_millis(250);
/// Other ports are reported after so many looks, because a service can open one shortly before its own.
const LOOKS_ELSEWHERE: u64 = 4;
/// A service that is gone for this long is not merely being reloaded.
const GONE_AFTER: Duration = Duration::from_secs(2);
/// A change interrupts a start only after this time, because the start itself can generate code.
const UNDISTURBED_FOR: Duration = Duration::from_secs(3);
/// Pause before a restart. It doubles while the command keeps failing, and a saved file ends it.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// The command is killed if it does not stop within this time.
const STOP_WITHIN: Duration = Duration::from_secs(3);

/// A command that starts a service.
pub(super) struct UserCommand {
    words: Vec<OsString>,
    /// The command as the user has written it.
    text: String,
    /// Where it is expected to listen.
    service: Endpoint,
    /// Tell it where the server is.
    variables: [(&'static str, String); 2],
    /// `None` with `--no-watch`.
    sources: Option<Sources>,
    process: Option<Process>,
    has_listened: bool,
}

/// Why a run of the command is over.
enum End {
    Exited(u8),
    Changed(PathBuf),
    /// The command still runs or has left its service in the background, but the service no longer listens.
    Gone,
}

impl UserCommand {
    pub(super) fn new(words: Vec<OsString>, text: String, service: Endpoint, options: &Dev) -> Self {
        Self {
            words,
            text,
            service,
            variables: [
                (INGRESS_VARIABLE, options.url(options.ingress_port)),
                (ADMIN_VARIABLE, options.url(options.admin_port)),
            ],
            sources: (!options.no_watch).then(|| Sources::new(Path::new("."))),
            process: None,
            has_listened: false,
        }
    }

    /// Fails only if the command fails before its service has ever listened. Tells `returned` each time that the
    /// service listens.
    pub(super) async fn keep_running(
        &mut self,
        events: Sender<Event>,
        returned: Arc<Notify>,
    ) -> Result<Infallible, Failure> {
        let mut pause = PAUSE_MIN;
        loop {
            let start = Instant::now();
            let end = self.run_once(&events, &returned).await?;
            if start.elapsed() > PAUSE_MAX {
                pause = PAUSE_MIN;
            }
            // Between two looks, a service can start, be registered, and crash in its first call.
            self.has_listened |= self.service.was_discovered();
            let command = self.text.clone();
            let file = match end {
                End::Exited(code) if !self.has_listened => {
                    return Err(Failure::Negative {
                        message: format!(
                            "`{command}` exited with code {code} before it listened at {}",
                            self.service.base()
                        ),
                        hint: Some("fix the error in its output above, and run this again".to_owned()),
                    });
                }
                End::Exited(code) => {
                    let restart_ms = u64::try_from(pause.as_millis()).ok();
                    let _ = events.send(Event::CommandExited { command, code, restart_ms }).await;
                    self.stop().await;
                    let is_saved = timeout(pause, changed(&mut self.sources)).await.is_ok();
                    pause = if is_saved { PAUSE_MIN } else { PAUSE_MAX.min(pause * 2) };
                    continue;
                }
                End::Changed(file) => Some(file),
                End::Gone => None,
            };
            let _ = events.send(Event::Restarting { command, file }).await;
            self.stop().await;
            pause = PAUSE_MIN;
        }
    }

    /// Ends the command and the processes that it has started.
    pub(super) async fn stop(&mut self) {
        if let Some(process) = &mut self.process {
            process.stop(Signal::TERM, STOP_WITHIN).await;
        }
    }

    async fn run_once(&mut self, events: &Sender<Event>, returned: &Notify) -> Result<End, Failure> {
        let Self { service, sources, .. } = self;
        // This run has all changes so far.
        sources.as_mut().map(Sources::compare);
        let mut command = command(&self.words);
        command.envs(self.variables.clone());
        command.envs(service.local_port().map(|port| (PORT_VARIABLE, port.to_string())));
        let process = self.process.insert(Process::service(&mut command, None)?);
        let mut looks_elsewhere = 0;
        let mut has_exited = false;
        let mut connection = None;
        let start = Instant::now();
        let mut seen_at = None::<Instant>;
        loop {
            if is_listening(service, &mut connection).await {
                if seen_at.replace(Instant::now()).is_none() {
                    self.has_listened = true;
                    returned.notify_one();
                }
            } else if seen_at.is_some_and(|at| at.elapsed() > GONE_AFTER && (sources.is_some() || has_exited)) {
                return Ok(End::Gone);
            } else if seen_at.is_none()
                && let Some(expected) = service.local_port()
                && let Some(ports) = process.ports_other_than(expected)
            {
                looks_elsewhere += 1;
                if looks_elsewhere == LOOKS_ELSEWHERE {
                    let _ = events.send(Event::OtherPort { expected, ports }).await;
                }
            }
            let is_started = seen_at.is_some() || has_exited || start.elapsed() > UNDISTURBED_FOR;
            if let Some(file) = sources.as_mut().filter(|_| is_started).and_then(Sources::poll) {
                return Ok(End::Changed(file));
            }
            if has_exited {
                sleep(INTERVAL).await;
            } else if let Ok(code) = timeout(INTERVAL, process.exited()).await {
                let code = code?;
                if code != 0 || seen_at.is_some() && !is_listening(service, &mut None).await {
                    return Ok(End::Exited(code));
                }
                // It may have started the service in the background.
                has_exited = true;
                let command = self.text.clone();
                let _ = events.send(Event::CommandExited { command, code, restart_ms: None }).await;
            }
        }
    }
}

/// Keeps one `connection` open. New ones would fill the backlog of a service that hangs or is at a breakpoint.
async fn is_listening(service: &Endpoint, connection: &mut Option<TcpStream>) -> bool {
    let is_open = |stream: &TcpStream| match stream.try_read(&mut [0; 1024]) {
        Ok(read) => read > 0,
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    };
    if connection.as_ref().is_some_and(is_open) {
        return true;
    }
    // A port without a service refuses at once, so a wait means that the backlog is full.
    let Ok(connected) = timeout(GONE_AFTER, service.connect()).await else {
        return true;
    };
    *connection = connected;
    connection.is_some()
}

/// Waits until a source file changes.
async fn changed(sources: &mut Option<Sources>) {
    let Some(sources) = sources else {
        return pending().await;
    };
    while sources.poll().is_none() {
        sleep(INTERVAL).await;
    }
}
