//! Rolling updates at one URL with each SDK and web framework: handlers branch on their version, and no step repeats.
//!
//! The servers and the function `version` are those of the templates and the guide. `services/deploys` has the handlers.
//! Start at [`survives_rolling_updates`].

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use abide_test_cluster::observe::{eventually, listening, require, until};
use abide_test_cluster::{Cluster, Options, Process, ToolOutput, beside_the_test, free_port, node};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::listings;

const STOPPED_WITHIN: Duration = Duration::from_secs(120);

/// How Abide reaches the handlers.
#[derive(Clone, Copy)]
enum Transport {
    /// The server announces its stop with GOAWAY.
    Http2,
    /// A web framework streams over HTTP/1.1, so only the request limit ends a request.
    Framework,
}

/// A service behind a load balancer, and its cluster.
struct Site {
    /// A name in `services/deploys/run`.
    server: &'static str,
    project: TempDir,
    cluster: Cluster,
    /// The port that gets new connections.
    backend: watch::Sender<u16>,
}

async fn survives_rolling_updates(server: &'static str, transport: Transport) {
    let site = Site::build(server).await;
    let balancer = balance(site.backend.subscribe()).await;
    let (url, settings, check_options) = match transport {
        Transport::Http2 => (balancer, "", ""),
        Transport::Framework => (format!("{balancer}/restate"), "--stream --request-limit 2s", "--path /restate"),
    };
    let register = |version: u32| format!("services register {url} --force --expect-version {version}");
    let mut old = site.start(1).await;
    site.abide(&format!("{} {settings}", register(1))).await;
    let before = site.place("before").await;
    let checked =
        site.abide(&format!("deployments check --unfinished-only {check_options} -- sh run start {server}")).await;
    assert!(checked.contains("1 compatible, 0 incompatible, 0 unknown"), "{checked}");

    // The handlers do not end yet, so the old process can exit only after they have moved.
    let _new = site.start(2).await;
    old.signal("TERM");
    // Some of these requests are on their way while the server announces its stop.
    let crossing = Vec::from_iter((0..8).map(|number| format!("crossing{number}")));
    for name in &crossing {
        site.cluster.send(0, "Order/place", &json!(name)).await;
    }
    let during = site.place("during").await;
    assert!(old.wait_for_exit(STOPPED_WITHIN).await, "the old process has not stopped");
    for name in &crossing {
        site.until_begun(name).await;
    }
    site.abide(&register(2)).await;
    let after = site.place("after").await;
    fs::write(site.project.path().join("done"), "").unwrap();
    for (id, version) in [(before, 1), (during, 1), (after, 2)] {
        assert_eq!(site.cluster.attach(0, &id).await.expect_success(), version);
    }

    // The guide's function does not know version 3. The invocation waits until the registration goes back.
    let _unknown = site.start(3).await;
    site.abide(&register(3)).await;
    let waiting = site.cluster.send(0, "Order/place", &json!("waiting")).await;
    eventually("the handler refuses its version", async || {
        let why = site.abide(&format!("invocations why {waiting}")).await;
        require(why.contains("this build does not know version 3"), why)
    })
    .await;
    site.abide(&format!("{} --code-version 2", register(3))).await;
    assert_eq!(site.cluster.attach(0, &waiting).await.expect_success(), 2);

    let effects = site.effects();
    assert_eq!(BTreeSet::from_iter(&effects).len(), effects.len(), "a step has run twice: {effects:?}");
    let screened = Vec::from_iter(effects.iter().filter_map(|effect| effect.strip_suffix(" fraud")));
    assert_eq!(screened, ["after", "waiting"]);
}

impl Site {
    async fn build(server: &'static str) -> Site {
        let site = Site {
            server,
            project: tempfile::tempdir().unwrap(),
            cluster: Cluster::start(1, Options::small()).await,
            backend: watch::Sender::new(0),
        };
        let template = match server {
            "go" | "java" | "rust" => server,
            "python" | "fastapi" => "python",
            _ => "typescript",
        };
        site.abide(&format!("init {template}")).await;
        for page in ["docs/guide/languages.md", "docs/guide/releases.md"] {
            listings::save(page, site.project.path());
        }
        let handlers = concat!(env!("CARGO_MANIFEST_DIR"), "/services/deploys/.");
        output_of(site.command("cp", &["-R", handlers, "."])).await;
        output_of(site.command("sh", &["run", "build", server])).await;
        site
    }

    /// Starts a process that declares `version`, and sends new connections to it.
    async fn start(&self, version: u32) -> Process {
        let port = free_port();
        let mut command = self.command("sh", &["run", "start", self.server]);
        command.env("PORT", port.to_string()).env("VERSION", version.to_string());
        let process = Process::start(self.server, &mut command, &self.project.path().join("log")).unwrap();
        listening(&format!("127.0.0.1:{port}")).await;
        self.backend.send_replace(port);
        process
    }

    /// Sends an order, waits until it has recorded a step, and returns its ID.
    async fn place(&self, name: &str) -> String {
        let id = self.cluster.send(0, "Order/place", &json!(name)).await;
        self.until_begun(name).await;
        id
    }

    async fn until_begun(&self, name: &str) {
        let second_parcel = format!("{name} 1");
        until(&second_parcel, async || self.effects().contains(&second_parcel)).await;
    }

    /// The steps that have begun in any process.
    fn effects(&self) -> Vec<String> {
        let log = fs::read_to_string(self.project.path().join("log")).unwrap();
        log.lines().filter_map(|line| line.strip_prefix("effect ")).map(str::to_owned).collect()
    }

    async fn abide(&self, arguments: &str) -> String {
        let words = Vec::from_iter(arguments.split_whitespace());
        output_of(self.command(beside_the_test("abide").to_str().unwrap(), &words)).await
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        // The system's Node.js can be too old.
        let path = format!("{}:{}", node().parent().unwrap().display(), env::var("PATH").unwrap());
        let mut command = Command::new(program);
        command.args(arguments).current_dir(self.project.path()).env("PATH", path);
        command.env("ABIDE_ADMIN_URL", self.cluster.admin(0)).env("VERSION", "2");
        command.env("CARGO_TARGET_DIR", Path::new(env!("CARGO_TARGET_TMPDIR")).join("deploys"));
        command
    }
}

async fn output_of(command: Command) -> String {
    let mut command = tokio::process::Command::from(command);
    let output = ToolOutput::from(command.output().await.unwrap());
    assert!(output.is_success(), "{command:?}: {}{}", output.stdout, output.stderr);
    output.stdout
}

/// Forwards each new connection to the current backend, as a Service of Kubernetes does. Returns its own URL.
async fn balance(backend: watch::Receiver<u16>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let port = *backend.borrow();
            tokio::spawn(async move {
                let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    url
}

#[tokio::test]
async fn in_typescript() {
    survives_rolling_updates("typescript", Transport::Http2).await;
}

#[tokio::test]
async fn in_python() {
    survives_rolling_updates("python", Transport::Http2).await;
}

#[tokio::test]
async fn in_rust() {
    survives_rolling_updates("rust", Transport::Http2).await;
}

#[tokio::test]
async fn in_go() {
    survives_rolling_updates("go", Transport::Http2).await;
}

#[tokio::test]
async fn in_java() {
    survives_rolling_updates("java", Transport::Http2).await;
}

#[tokio::test]
async fn in_express() {
    survives_rolling_updates("express", Transport::Framework).await;
}

#[tokio::test]
async fn in_hono() {
    survives_rolling_updates("hono", Transport::Framework).await;
}

#[tokio::test]
async fn in_next() {
    survives_rolling_updates("next", Transport::Framework).await;
}

#[tokio::test]
async fn in_fastapi() {
    survives_rolling_updates("fastapi", Transport::Framework).await;
}
