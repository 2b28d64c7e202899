//! Helpers for recovery after losing a quorum: run `abidectl`, type a confirmation, and restart nodes.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;

use crate::cluster::Cluster;
use crate::tool::{CommandLine, ToolOutput};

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

    /// Restarts every node that has exited by itself.
    pub fn restart_exited_nodes(&mut self) {
        for node in 0..self.len() {
            if self.id(node).is_some() && !self.is_running(node) {
                self.start_node(node);
            }
        }
    }
}

async fn run(mut command: tokio::process::Command, line: String) -> ToolOutput {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("start abidectl");
    let mut stdin = child.stdin.take().expect("the standard input is a pipe");
    // The command may exit without reading its input.
    let _ = stdin.write_all(format!("{line}\n").as_bytes()).await;
    drop(stdin);
    let output = child.wait_with_output().await;
    output.expect("read the output of abidectl").into()
}
