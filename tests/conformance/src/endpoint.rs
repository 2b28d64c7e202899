//! SDK endpoints in other processes.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::{Process, beside_the_test, node_in, require_installed};
use clap::ValueEnum;
use tempfile::TempDir;

/// The SDK of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[value(rename_all = "lower")]
pub enum Language {
    /// `@restatedev/restate-sdk` on Node.js.
    TypeScript,
    /// `restate-sdk` for Python, served by hypercorn.
    Python,
    /// `restate-sdk` from crates.io.
    Rust,
    /// `dev.restate:sdk-java-http`.
    Java,
    /// `github.com/restatedev/sdk-go`.
    Go,
    /// `restate-sdk` for Ruby, served by async-http.
    Ruby,
}

impl Language {
    fn command(self) -> Command {
        let folder = services_folder().join(self.to_string());
        match self {
            Language::TypeScript => node(&folder.join("services.js")),
            Language::Python => {
                let interpreter = folder.join(".venv/bin/python");
                require_installed(&interpreter);
                let mut command = Command::new(interpreter);
                command.arg(folder.join("services.py"));
                command
            }
            Language::Rust => Command::new(beside_the_test("conformance-endpoint")),
            Language::Java => {
                let jar = folder.join("target/conformance.jar");
                require_installed(&jar);
                let mut command = Command::new("java");
                command.args(["-Xmx384m", "-XX:+UseSerialGC", "-jar"]).arg(jar);
                command
            }
            Language::Go => {
                let program = folder.join("build/conformance");
                require_installed(&program);
                Command::new(program)
            }
            Language::Ruby => {
                let mut command = Command::new("ruby");
                command.arg(folder.join("services.rb"));
                command
            }
        }
    }
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no variant is skipped");
        f.pad(value.get_name())
    }
}

/// The folder with the services. Each language has a subfolder.
pub(crate) fn services_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("services")
}

/// A command that runs a script of the TypeScript folder with Node.js.
pub(crate) fn node(script: &Path) -> Command {
    let mut command = Command::new(node_in(&services_folder().join("typescript")));
    command.arg(script);
    command
}

/// Options of an endpoint.
#[derive(Debug, Clone, Default)]
pub struct Variant {
    /// The version that `Versioned` returns [default: 1].
    pub version: Option<String>,
    /// The public key that verifies the signatures of requests.
    pub identity_key: Option<String>,
}

/// A running endpoint with the services of one language. A restart keeps its address.
pub struct Endpoint {
    language: Language,
    variant: Variant,
    process: Option<Process>,
    port: u16,
    folder: TempDir,
}

impl Endpoint {
    /// Starts the endpoint and waits until it listens.
    pub async fn start(language: Language, variant: Variant) -> Endpoint {
        let mut endpoint = Endpoint {
            language,
            variant,
            process: None,
            port: 0,
            folder: tempfile::tempdir().expect("a temporary folder"),
        };
        endpoint.restart().await;
        endpoint
    }

    /// Restarts a stopped endpoint on the same port.
    pub async fn restart(&mut self) {
        let starts = std::fs::read_dir(self.folder.path()).map_or(0, Iterator::count);
        let log = self.folder.path().join(format!("{starts}.log"));
        let name = format!("the {} services", self.language);
        let mut command = self.language.command();
        command.env("PORT", self.port.to_string()).env("CONFORMANCE_ENVIRONMENT", "from outside");
        if let Some(version) = &self.variant.version {
            command.env("CONFORMANCE_VERSION", version);
        }
        if let Some(key) = &self.variant.identity_key {
            command.env("CONFORMANCE_IDENTITY_KEY", key);
        }
        let mut process = Process::start(&name, &mut command, &log).expect("start the services");
        self.port = process.announced_port().await;
        self.process = Some(process);
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM, and SIGKILL if the process does not exit.
    pub async fn terminate(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.signal("TERM");
            process.wait_for_exit(Duration::from_secs(5)).await;
        }
    }

    /// The URI to register.
    pub fn uri(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The output so far.
    pub fn output(&self) -> String {
        self.process.as_ref().map_or_else(String::new, Process::output)
    }
}
