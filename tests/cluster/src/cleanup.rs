//! A command that runs when the test process dies, because `kill -9` runs no destructors.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// A shell that waits for the end of a pipe, which only this process holds. Dropping it cancels the command.
#[derive(Debug)]
pub(crate) struct Cleanup {
    shell: Child,
}

impl Cleanup {
    /// Runs `script` with `argument` as `$1` when this process dies.
    pub(crate) fn on_death(script: &str, argument: impl AsRef<OsStr>) -> io::Result<Cleanup> {
        let shell = Command::new("sh")
            .args(["-c", &format!("read -r _; {script}"), "cleanup"])
            .arg(argument)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Test runners and terminals signal the whole group of the test.
            .process_group(0)
            .spawn()?;
        Ok(Cleanup { shell })
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}
