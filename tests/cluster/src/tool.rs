//! The arguments and the output of command-line tools.

use std::fmt::Debug;
use std::process::Output;

use serde_json::Value;

/// The arguments of a command: a text with spaces between them, or a list if one may contain a space.
pub trait CommandLine: Copy + Debug + Send + Sync {
    /// The single arguments.
    fn words(&self) -> Vec<&str>;
}

impl CommandLine for &str {
    fn words(&self) -> Vec<&str> {
        self.split_whitespace().collect()
    }
}

impl CommandLine for &String {
    fn words(&self) -> Vec<&str> {
        self.split_whitespace().collect()
    }
}

impl<const N: usize> CommandLine for &[&str; N] {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl CommandLine for &Vec<&str> {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

/// The result of a run of a tool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ToolOutput {
    /// The exit code.
    pub code: Option<i32>,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
}

impl ToolOutput {
    /// Whether the exit code was 0.
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// The standard output as lines of JSON.
    pub fn json(&self) -> Vec<Value> {
        let parse = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        self.stdout.lines().map(parse).collect()
    }
}

impl From<Output> for ToolOutput {
    fn from(output: Output) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
    }
}
