//! A child process with its output in a file.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::cleanup::Cleanup;

/// Generous, because a Java virtual machine starts slowly beside a cluster on two cores.
const PRINTED_WITHIN: Duration = Duration::from_secs(120);

/// A child process in its own process group. The group is killed when this is dropped, or when the test dies.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    _cleanup: Cleanup,
}

impl Process {
    /// Starts a command. Its output is appended to `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> io::Result<Process> {
        let output = File::options().create(true).append(true).open(log)?;
        let child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).process_group(0).spawn()?;
        Ok(Process {
            _cleanup: Cleanup::on_death("kill -s KILL -- -$1", child.id().to_string())?,
            name: name.to_owned(),
            child,
            log: log.to_owned(),
        })
    }

    /// The id of the process and of its group.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends a signal such as `KILL` to the whole group.
    pub fn signal(&self, signal: &str) {
        let group = format!("-{}", self.id());
        // The group may have exited already.
        let _ = Command::new("kill").args(["-s", signal, "--", &group]).stderr(Stdio::null()).status();
    }

    /// Kills the group and waits for the process.
    pub fn kill(&mut self) {
        self.signal("KILL");
        let _ = self.child.wait();
    }

    /// Waits until the process exits. Returns false on a timeout.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        while self.is_running() {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        true
    }

    /// Waits until `find` returns something for a line of the output. Panics if the process exits, or on a timeout.
    pub async fn wait_for_line<T>(&mut self, what: &str, find: impl Fn(&str) -> Option<T>) -> T {
        let deadline = Instant::now() + PRINTED_WITHIN;
        loop {
            // In this order, because a process may print the line and then exit.
            let is_running = self.is_running();
            if let Some(found) = self.output().lines().find_map(&find) {
                return found;
            }
            assert!(is_running, "{} exited without {what}", self.name);
            assert!(Instant::now() < deadline, "{} did not print {what}", self.name);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until an endpoint prints `listening on 127.0.0.1:PORT`, and returns the port.
    pub async fn announced_port(&mut self) -> u16 {
        let port = |line: &str| line.strip_prefix("listening on 127.0.0.1:")?.trim().parse().ok();
        self.wait_for_line("its port", port).await
    }

    /// The output so far.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Prints the end of the output, for a failed test.
    pub fn show_output(&self) {
        let output = self.output();
        let lines: Vec<&str> = output.lines().collect();
        let from = lines.len().saturating_sub(120);
        eprintln!("--- last lines of {}", self.name);
        for line in &lines[from..] {
            eprintln!("{line}");
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_output();
        }
        self.kill();
    }
}
