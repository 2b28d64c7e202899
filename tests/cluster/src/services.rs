//! SDK endpoints.

use std::path::{Path, PathBuf};
use std::process::Command;

use restate_sdk::prelude::{Endpoint, HttpServer};
use tempfile::TempDir;
use tokio::net::TcpListener;

use crate::binaries::{package_folder, require_installed, rust_services};
use crate::process::Process;

/// The services of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// The services of `conformance-services`, written with `restate-sdk`.
    Rust,
    /// The services of `tests/it/age.rs`, in TypeScript.
    Age,
    /// The services of [`crate::Application`], in TypeScript.
    Application,
    /// The services of `tests/it/bounds.rs`, in TypeScript.
    Bounds,
    /// The services of `tests/it/storage.rs`, in TypeScript.
    Chats,
    /// The services of `tests/it/ingress.rs`, in TypeScript.
    Ingress,
    /// The services of `tests/it/interventions`, in TypeScript.
    Interventions,
    /// The services of `tests/it/lifecycle.rs`, in TypeScript.
    Lifecycle,
    /// The services of `tests/it/releases.rs`, in TypeScript.
    Orders,
    /// The services of `tests/it/interventions/shops.rs`, in TypeScript.
    Shops,
    /// The same in Python.
    PythonShops,
    /// The services of `tests/it/agents.rs`, in Python.
    PythonAgents,
    /// The services of `tests/it/streams`, in TypeScript.
    Streams,
    /// The services of `tests/it/tenants`, in TypeScript.
    Tenants,
    /// The services of [`crate::versions`], in TypeScript.
    Versions,
}

impl Language {
    fn command(self) -> Command {
        match self {
            Language::Rust => Command::new(rust_services()),
            Language::PythonShops | Language::PythonAgents => {
                let file = if self == Language::PythonShops { "shops.py" } else { "agents.py" };
                let sdk = package_folder("../conformance/services/python/.venv");
                require_installed(&sdk);
                let mut command = Command::new(sdk.join("bin/python"));
                command.arg("-u").arg(package_folder("services/python").join(file));
                command
            }
            _ => {
                let mut command = Command::new(node());
                command.arg(package_folder("services/typescript").join(match self {
                    Language::Age => "age.js",
                    Language::Application => "application.js",
                    Language::Bounds => "bounds.js",
                    Language::Chats => "chats.js",
                    Language::Interventions => "interventions.js",
                    Language::Lifecycle => "lifecycle.js",
                    Language::Orders => "orders.js",
                    Language::Shops => "shops.js",
                    Language::Streams => "streams.js",
                    Language::Tenants => "tenants.js",
                    Language::Versions => "versions.js",
                    _ => "ingress.js",
                }));
                command
            }
        }
    }
}

/// The Node.js that runs the services in TypeScript. Panics if their packages are missing.
#[track_caller]
pub fn node() -> PathBuf {
    node_in(&package_folder("services/typescript"))
}

/// Like [`node`], for the packages of another folder.
#[track_caller]
pub fn node_in(folder: &Path) -> PathBuf {
    require_installed(&folder.join("node_modules"));
    "node".into()
}

/// A running endpoint.
pub struct Services {
    process: Process,
    port: u16,
    _folder: TempDir,
}

impl Services {
    /// Starts the endpoint and waits until it listens.
    pub async fn start(language: Language) -> Services {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let log = folder.path().join("services.log");
        let name = format!("the {language:?} services");
        let mut process = Process::start(&name, &mut language.command(), &log).expect("start the services");
        let port = process.announced_port().await;
        Services { process, port, _folder: folder }
    }

    /// The URI to register.
    pub fn uri(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The port on which it listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The output of the endpoint so far.
    pub fn output(&self) -> String {
        self.process.output()
    }
}

/// Serves handlers in this process, at a free port of `host`. Returns the URI to register.
pub async fn serve(endpoint: Endpoint, host: &str) -> String {
    let listener = TcpListener::bind((host, 0)).await.expect("a free port");
    let address = listener.local_addr().expect("a listener has an address");
    tokio::spawn(HttpServer::new(endpoint).serve(listener));
    format!("http://{address}")
}
