//! The tunnel clients of the official SDKs, in a network namespace that accepts no connection and has no default route.

use std::collections::BTreeSet;

use abide_test_cluster::{Certificates, Network, require_installed};
use tokio::net::TcpStream;

use super::*;

const HOST: &str = "tunnel.example.test";

/// A namespace with its own DNS server, which knows only [`HOST`].
struct Remote {
    dns: Process,
    network: Network,
    resolver: PathBuf,
}

impl Remote {
    /// `port` is that of the SRV record.
    async fn start(farm: &Farm, port: u16) -> Remote {
        let network = Network::try_new(1).unwrap();
        network.block_connections(0);
        let mut command = network.command(0, &node());
        command.arg(service("typescript/dns.js")).args([HOST, &network.host(), &port.to_string()]);
        let mut dns = farm.spawn("dns", &mut command);
        dns.wait_for_line("that it listens", |line| (line == "listening").then_some(())).await;
        // Without the firewall, the namespace would refuse this connection at once.
        let inbound = tokio::time::timeout(Duration::from_millis(300), TcpStream::connect((network.address(0), 9080)));
        assert!(inbound.await.is_err());
        let resolver = farm.cluster.folder().join("resolv.conf");
        fs::write(&resolver, "nameserver 127.0.0.1\nsearch .\n").unwrap();
        Remote { dns, network, resolver }
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = self.network.command(0, Path::new("unshare"));
        command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#]);
        command.arg(&self.resolver).arg(program);
        command
    }

    fn typescript(&self, farm: &Farm) -> Process {
        let mut command = self.command(&node());
        command.arg(service("typescript/render.js")).args(["tunnel", "v1"]);
        command.env("TOKEN", farm.token.to_string()).env("NODE_EXTRA_CA_CERTS", authority(farm));
        farm.spawn("typescript", &mut command)
    }

    fn python(&self, farm: &Farm) -> Process {
        let python = service("../../conformance/services/python/.venv/bin/python");
        require_installed(&python);
        let mut command = self.command(&python);
        command.args("-B -m restate connect render:app --name render-v1".split(' ')).current_dir(service("python"));
        command.env("RESTATE_CONNECT_KEY", text(&farm.token["connect_key"])).env("SSL_CERT_FILE", authority(farm));
        farm.spawn("python", &mut command)
    }

    /// `scripts/test runners` builds the program.
    fn rust(&self, farm: &Farm) -> Process {
        let program = service("rust/target/debug/render");
        require_installed(&program);
        let mut command = self.command(&program);
        command.env("TOKEN", farm.token.to_string()).env("SSL_CERT_FILE", authority(farm));
        farm.spawn("rust", &mut command)
    }

    /// Checks the names of all DNS queries so far.
    #[track_caller]
    fn assert_asked_only_for(&self, name: &str) {
        let output = self.dns.output();
        let queries = BTreeSet::from_iter(output.lines().filter_map(|line| line.strip_prefix("query ")));
        println!("  DNS queries: {queries:?}");
        assert!(queries.iter().all(|query| query.split(' ').nth(1) == Some(name)), "{queries:?}");
    }
}

fn authority(farm: &Farm) -> PathBuf {
    farm.cluster.folder().join("certificates/ca.pem")
}

/// Starts three nodes with TLS, and HAProxy at the address that they advertise.
async fn start_behind_haproxy() -> (Farm, Remote, Process) {
    let port = free_port();
    let ports = [(); 3].map(|()| free_port());
    let config = format!("dial-in.advertised-address = \"{HOST}:{port}\"\n{ONE_ATTEMPT}");
    let mut cluster = Cluster::prepare(3, Options::small().with_config(config));
    let certificates = Certificates::create(&cluster).await;
    let hosts = format!("127.0.0.1,{HOST}");
    let issue = ["access", "ca", "issue", "all", "--shared", "--host", &hosts, "--dir", certificates.folder()];
    let issued = cluster.tool(0, &issue).await;
    assert!(issued.is_success(), "{issued:?}");
    for (node, port) in ports.into_iter().enumerate() {
        cluster.set_environment(node, [certificates.variables("all", "accept"), vec![port_variable(port)]].concat());
    }
    let farm = Farm::start_prepared(cluster).await;
    assert_eq!(farm.token["tunnel_servers"], json!([format!("https://{HOST}:{port}")]));
    let remote = Remote::start(&farm, port).await;

    let address = format!("{}:{port}", remote.network.host());
    let servers = ports.map(|port| format!("server node{port} 127.0.0.1:{port} check\n")).concat();
    let timeouts = "timeout connect 5s\ntimeout client 50s\ntimeout server 50s";
    let path = farm.cluster.folder().join("haproxy.cfg");
    fs::write(&path, format!("listen tunnels\nmode tcp\nbalance leastconn\n{timeouts}\nbind {address}\n{servers}"))
        .unwrap();
    let proxy = farm.spawn("haproxy", Command::new(crate::proxies::program("haproxy")).args(["-db", "-f"]).arg(path));
    observe::listening(&address).await;
    (farm, remote, proxy)
}

/// Three runners serve calls, and one of them stops during its steps.
async fn serves_through_haproxy(client: fn(&Remote, &Farm) -> Process) {
    let (farm, remote, _proxy) = start_behind_haproxy().await;
    let mut runners = [(); 3].map(|()| client(&remote, &farm));
    farm.register(3).await;
    let tunnels = farm.tunnels("ready", 3).await;
    assert_eq!(BTreeSet::from_iter(tunnels.iter().map(|tunnel| text(&tunnel["node"]))).len(), 3, "{tunnels:?}");
    farm.expect_large_echo().await;

    let hold = farm.hold();
    let mut jobs = farm.send(60, &hold.input()).await;
    until("all jobs run", async || runners.iter().flat_map(steps).count() == jobs.len()).await;
    let shares = runners.each_ref().map(|runner| steps(runner).len());
    assert!(!shares.contains(&0), "{shares:?}");
    runners[0].signal("TERM");
    // These arrive while the node learns about the stop.
    jobs.extend(farm.send(60, &json!({})).await);
    farm.tunnels("draining", 1).await;
    hold.release();
    farm.expect_results(&jobs, "v1").await;
    assert!(runners[0].wait_for_exit(WITHIN).await, "the runner did not exit after SIGTERM");
    assert_each_ran_once(&jobs, &runners);
    remote.assert_asked_only_for(HOST);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_typescript_client_serves_through_haproxy() {
    serves_through_haproxy(Remote::typescript).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_client_serves_through_haproxy() {
    serves_through_haproxy(Remote::python).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_serves_through_haproxy() {
    serves_through_haproxy(Remote::rust).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn abide_run_serves_through_haproxy() {
    serves_through_haproxy(|remote, farm| {
        let mut command = remote.command(&beside_the_test("abide"));
        command.args(["run", "--connect", "render-v1", "--cacert"]).arg(authority(farm));
        command.arg("--").arg(node()).arg(service("typescript/render.js")).args(["http2", "v1"]);
        farm.spawn("runner", command.env("PORT", "0").env("RESTATE_CONNECT_KEY", text(&farm.token["connect_key"])))
    })
    .await;
}

/// The SDK would take a domain without a dot for a region of Restate's cloud.
#[tokio::test(flavor = "multi_thread")]
async fn the_python_client_looks_up_no_other_host_if_the_key_has_an_ip_address() {
    let farm = Farm::start(1, "").await;
    let remote = Remote::start(&farm, 1).await;
    let client = remote.python(&farm);
    // Its resolver answers for `invalid` by itself, so the DNS server may get no query at all.
    until("five lookups have failed", async || client.output().matches("tunnel.abide.invalid").count() >= 5).await;
    remote.assert_asked_only_for("tunnel.abide.invalid");
}
