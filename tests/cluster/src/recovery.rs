//! Helpers for recovery after losing a quorum: run `abidectl`, type a confirmation, and restart nodes.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::cluster::Cluster;
use crate::tool::{CommandLine, ToolOutput};

/// What `abidectl` prints before it reads a word.
const QUESTION_END: &str = " to confirm: ";

impl Cluster {
    /// Runs `abidectl` against a node and types a line.
    pub async fn operator_types(&self, node: usize, arguments: impl CommandLine, line: &str) -> ToolOutput {
        let mut command = self.abidectl(node);
        command.args(arguments.words());
        run(command, line.to_owned()).await
    }

    /// Like [`Cluster::operator_types`], and restarts nodes that exit in the meantime.
    pub async fn operator_types_under_supervision(
        &mut self,
        node: usize,
        arguments: impl CommandLine,
        line: &str,
    ) -> ToolOutput {
        let mut command = self.abidectl(node);
        command.args(arguments.words());
        let ran = tokio::spawn(run(command, line.to_owned()));
        while !ran.is_finished() {
            self.restart_exited_nodes();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        ran.await.expect("the task does not panic")
    }

    /// Runs `abidectl recover` under supervision, and types each word for which it asks. `meanwhile` runs while the first
    /// question is shown.
    pub async fn recover(
        &mut self,
        node: usize,
        options: &[&str],
        meanwhile: impl AsyncFnOnce(&mut Self),
    ) -> ToolOutput {
        self.recover_with_cue(node, options, QUESTION_END, meanwhile).await
    }

    /// Like [`Cluster::recover`], but `meanwhile` runs when the command waits for more nodes, as in a second terminal.
    pub async fn recover_with_too_few_nodes(
        &mut self,
        node: usize,
        meanwhile: impl AsyncFnOnce(&mut Self),
    ) -> ToolOutput {
        self.recover_with_cue(node, &[], "waiting for nodes", meanwhile).await
    }

    /// `meanwhile` runs as soon as the command has printed `cue`.
    async fn recover_with_cue(
        &mut self,
        node: usize,
        options: &[&str],
        cue: &str,
        meanwhile: impl AsyncFnOnce(&mut Self),
    ) -> ToolOutput {
        let mut command = self.abidectl(node);
        command.arg("recover").args(options);
        let mut child = spawn(command);
        let mut stdin = child.stdin.take().expect("the standard input is a pipe");
        let mut stderr = child.stderr.take().expect("the standard error is a pipe");
        let ended = tokio::spawn(child.wait_with_output());
        let mut meanwhile = Some(meanwhile);
        let mut shown = Vec::new();
        loop {
            self.restart_exited_nodes();
            let Ok(read) = tokio::time::timeout(Duration::from_millis(200), stderr.read_buf(&mut shown)).await else {
                continue;
            };
            if read.expect("read the output of abidectl") == 0 {
                break;
            }
            let text = String::from_utf8_lossy(&shown);
            if let Some(meanwhile) = meanwhile.take_if(|_| text.contains(cue)) {
                meanwhile(self).await;
            }
            if let Some((_, word)) = text.strip_suffix(QUESTION_END).and_then(|text| text.rsplit_once("Type ")) {
                stdin.write_all(format!("{word}\n").as_bytes()).await.expect("abidectl waits for the word");
            }
        }
        let mut output = ended.await.expect("the task does not panic").expect("read the output of abidectl");
        output.stderr = shown;
        output.into()
    }

    /// Restarts every node that has exited by itself.
    pub fn restart_exited_nodes(&mut self) {
        for node in 0..self.len() {
            if self.id(node).is_some() && !self.is_running(node) {
                self.start_node(node);
            }
        }
    }
}

fn spawn(mut command: tokio::process::Command) -> tokio::process::Child {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("start abidectl")
}

async fn run(command: tokio::process::Command, line: String) -> ToolOutput {
    let mut child = spawn(command);
    let mut stdin = child.stdin.take().expect("the standard input is a pipe");
    // The command may exit without reading its input.
    let _ = stdin.write_all(format!("{line}\n").as_bytes()).await;
    drop(stdin);
    let output = child.wait_with_output().await;
    output.expect("read the output of abidectl").into()
}
