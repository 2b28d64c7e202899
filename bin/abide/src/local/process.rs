//! A command of the user, with the processes that it starts. Start at [`Process`].

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, getpid, kill_process, kill_process_group, test_kill_process_group, waitpgid,
    waitpid,
};
use tokio::process::{Child, Command};

use super::signals::Signals;
use super::sockets;
use crate::failure::Failure;

/// The environment variable that tells a service where to listen.
pub(crate) const PORT_VARIABLE: &str = "PORT";
/// How long a service has to exit after its signal.
pub(crate) const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the first process of a container looks for the ended processes that it has inherited.
const REAP_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two looks at whether a process group is empty.
const INTERVAL: Duration = Duration::from_millis(10);

/// A command that was started.
pub(crate) struct Process {
    child: Child,
    /// Its own process group, because tools such as npm start further processes.
    group: Option<Pid>,
    /// Kills the group if this program ends without stopping it; see [`watchdog`].
    watchdog: Option<Child>,
}

impl Process {
    /// Starts a service. Its output goes to `log`, or else to stderr, because stdout has the output of this program.
    pub(crate) fn service(command: &mut Command, log: Option<&File>) -> Result<Self, Failure> {
        let copy = |log: &File| log.try_clone().map_err(Failure::cannot("keep the output of a service"));
        match log {
            Some(log) => command.stdout(copy(log)?).stderr(copy(log)?),
            None => command.stdout(io::stderr()),
        };
        Self::in_own_group(command.stdin(Stdio::null()))
    }

    /// Starts a command that cannot read from a terminal.
    pub(crate) fn in_own_group(command: &mut Command) -> Result<Self, Failure> {
        let mut process = Self::in_foreground(command.process_group(0))?;
        process.group = pid(&process.child);
        process.watchdog = process.group.and_then(|group| watchdog(&format!("-{}", group.as_raw_nonzero())));
        Ok(process)
    }

    /// Starts a command that shares the terminal with this program, and so receives Ctrl-C itself.
    pub(crate) fn in_foreground(command: &mut Command) -> Result<Self, Failure> {
        let started = command.kill_on_drop(true).spawn();
        let program = command.as_std().get_program().display();
        match started {
            Ok(child) => Ok(Self { child, group: None, watchdog: None }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Failure::Negative {
                message: format!("cannot find the program '{program}'"),
                hint: Some("check that it is installed, and write the command after `--` without quotes".to_owned()),
            }),
            Err(error) => Err(Failure::cannot(&format!("start {program}"))(error)),
        }
    }

    /// Waits until the command exits. Returns its exit code, as a shell would report it.
    pub(crate) async fn exited(&mut self) -> Result<u8, Failure> {
        while getpid().is_init() && tokio::time::timeout(REAP_INTERVAL, self.child.wait()).await.is_err() {
            self.reap();
        }
        exit_code(self.child.wait().await)
    }

    /// Removes the ended processes of the group. The first process of a container inherits those whose parent has exited,
    /// and until it waits for them, they stay in the group.
    fn reap(&self) {
        let children = std::fs::read_to_string("/proc/1/task/1/children").unwrap_or_default();
        let ids = children.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?));
        // The first process of the group is `child`, for which tokio waits.
        for id in ids.filter(|id| self.group.is_some_and(|group| *id != group && getpgid(Some(*id)) == Ok(group))) {
            let _ = waitpid(Some(id), WaitOptions::NOHANG);
        }
    }

    /// The ID of the process; 0 after it has exited.
    pub(crate) fn id(&self) -> u32 {
        self.child.id().unwrap_or_default()
    }

    /// Whether [`Self::exited`] has returned.
    pub(crate) fn has_exited(&self) -> bool {
        self.child.id().is_none()
    }

    /// The ports on which the command listens, if the system tells them and `wanted` is not among them.
    pub(crate) fn ports_other_than(&self, wanted: u16) -> Option<String> {
        let ports = sockets::listening_ports(self.child.id()?).ok()?;
        let listed: Vec<String> = ports.iter().map(u16::to_string).collect();
        (!ports.is_empty() && !ports.contains(&wanted)).then(|| listed.join(", "))
    }

    /// Like [`Self::stop`], but a further signal to this program ends the wait.
    pub(crate) async fn stop_or_kill(&mut self, signal: Signal, patience: Duration, signals: &mut Signals) {
        tokio::select! {
            () = self.stop(signal, patience) => {}
            _ = signals.next() => self.stop(Signal::KILL, EXIT_TIMEOUT).await,
        }
    }

    /// Sends a signal to all processes, and kills those that remain after `patience`.
    pub(crate) async fn stop(&mut self, signal: Signal, patience: Duration) {
        // Each signal fails if its receivers have exited.
        match self.group {
            Some(group) => drop(kill_process_group(group, signal)),
            None if signal == Signal::INT => {}
            None => send(&self.child, signal),
        }
        let ended = async {
            let _ = self.child.wait().await;
            while let Some(group) = self.group.filter(|group| test_kill_process_group(*group).is_ok()) {
                // See `reap`.
                while let Ok(Some(_)) = waitpgid(group, WaitOptions::NOHANG) {}
                tokio::time::sleep(INTERVAL).await;
            }
        };
        let is_late = tokio::time::timeout(patience, ended).await.is_err();
        if let Some(group) = self.group.take().filter(|_| is_late) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        let _ = self.child.kill().await;
        if let Some(mut watchdog) = self.watchdog.take() {
            let _ = watchdog.kill().await;
        }
    }
}

/// Starts a shell that kills `target` when its input closes. The target is a process id, or the negated id of a group.
/// Returns `None` on a machine without a shell.
///
/// After `kill -9`, this program cannot stop its services and nodes, which would keep their ports. The system closes the shell's
/// input however this program ends.
pub(super) fn watchdog(target: &str) -> Option<Child> {
    let script = format!("read -r _; kill -s KILL -- {target}");
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &script]).process_group(0);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
}

/// The command with these words. The parser of the command line ensures that there is one.
pub(crate) fn command(words: &[OsString]) -> Command {
    let mut words = words.iter();
    let mut command = Command::new(words.next().cloned().unwrap_or_default());
    command.args(words);
    command
}

/// Sends a signal to a process, unless it has exited.
pub(crate) fn send(child: &Child, signal: Signal) {
    if let Some(pid) = pid(child) {
        let _ = kill_process(pid, signal);
    }
}

/// The exit code of a process, as a shell would report it.
fn exit_code(status: io::Result<ExitStatus>) -> Result<u8, Failure> {
    let status = status.map_err(Failure::cannot("wait for the command"))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.or(status.signal().map(code_of_signal)).unwrap_or(1))
}

/// The exit code of a program that this signal has ended.
pub(crate) fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(1)
}

fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.try_into().ok()?)
}
