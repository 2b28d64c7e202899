//! Which runners a node admits, and how many.

use std::collections::BTreeSet;

use abide_test_cluster::Certificates;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::*;

/// A valid key that belongs to no cluster of a test.
const OTHER_SIGNING_KEY: &str = "publickeyv1_ChjENKeMvCtRnqG2mrBK1HmPKufgFUc98K8B3ononQvp";

fn address(farm: &Farm) -> String {
    text(&farm.token["tunnel_servers"][0]).trim_start_matches("http://").trim_end_matches('/').to_owned()
}

/// Opens a tunnel that serves no requests, and returns the node's decision. A task in `open` keeps it alive.
async fn handshake(farm: &Farm, token: Option<&Value>, open: &mut JoinSet<()>) -> String {
    let mut connection = h2::server::handshake(TcpStream::connect(address(farm)).await.unwrap()).await.unwrap();
    let (request, mut respond) = connection.accept().await.unwrap().unwrap();
    let mut response = http::Response::builder().header("tunnel-name", "render-idle");
    if let Some(token) = token {
        response = response.header("authorization", format!("Bearer {}", text(&token["token"])));
    }
    let _response = respond.send_response(response.body(()).unwrap(), true).unwrap();
    open.spawn(async move { while let Some(Ok(_)) = connection.accept().await {} });
    let trailers = request.into_body().trailers().await.unwrap().unwrap();
    let values = ["tunnel-status", "abide-reason"].into_iter().filter_map(|name| trailers.get(name));
    Vec::from_iter(values.map(|value| String::from_utf8_lossy(value.as_bytes()))).join(": ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_needs_a_token_with_a_grant_for_its_name() {
    let farm = Farm::start(1, "").await;
    let mut open = JoinSet::new();
    let developer = farm.cluster.operator("access token create ci --grant developer").await.remove(0);
    for (token, words) in [
        (None, "a token is required"),
        (Some(&json!({ "token": "abide_unknown" })), "the token is not valid"),
        (Some(&developer), "needs the grant"),
    ] {
        let decision = handshake(&farm, token, &mut open).await;
        assert!(decision.starts_with("unauthorized: ") && decision.contains(words), "{decision}");
    }
    let other = create_token(&farm.cluster, "mail", "runner on mail-*").await;
    for (key, words) in [
        ("", "the connect key is missing"),
        (text(&other["connect_key"]), "the token 'mail' needs the grant 'runner on render-v1'"),
    ] {
        let mut runner =
            farm.spawn("runner", farm.run_command("render-v1", "http2 v1").env("RESTATE_CONNECT_KEY", key));
        assert!(runner.wait_for_exit(WITHIN).await && runner.output().contains(words), "{}", runner.output());
    }
    assert_eq!(farm.abide.json("runners").len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_signing_key_and_a_missing_handler_get_no_attempts() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let mut runner = farm.runner("v1", 1);
    farm.register(1).await;
    stop(&mut runner).await;
    let jobs = farm.send(10, &json!({})).await;

    let mut token = farm.token.clone();
    token["signing_public_key"] = json!(OTHER_SIGNING_KEY);
    let mut client = Command::new(node());
    client.arg(service("typescript/render.js")).args(["tunnel", "v1"]).env("TOKEN", token.to_string());
    let mut incomplete = farm.run_command("render-v1", "http2 incomplete");
    let unusable = [farm.spawn("client", &mut client), farm.spawn("runner", &mut incomplete)];
    farm.tunnels("unusable", 2).await;
    let warnings = farm.abide.run("runners").stderr;
    for words in ["check its signing key", "lacks the registered handler Render/echo"] {
        assert!(warnings.contains(words), "{warnings}");
    }
    farm.expect_reason(&jobs[0], "waits for a runner of render-v1; one is connected, but").await;

    let _runner = farm.runner("v1", 1);
    farm.expect_results(&jobs, "v1").await;
    assert_eq!(unusable.each_ref().map(|runner| steps(runner).len()), [0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_do_not_keep_a_runner_out() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let until_closed = async |address: &str| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    };
    tokio::time::timeout(WITHIN, until_closed(&address(&farm))).await.expect("the node closes a silent connection");
    // More than the 64 handshakes that a node allows. Each returns soon after the node has closed it.
    let mut silent = JoinSet::new();
    for address in vec![address(&farm); 100] {
        silent.spawn(async move {
            loop {
                until_closed(&address).await;
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }
    let runner = farm.runner("v1", 2);
    farm.register(1).await;
    farm.expect_results(&farm.send(20, &json!({ "ms": 200 })).await, "v1").await;
    assert_eq!(runner.output().matches("connected to").count(), 1, "{}", runner.output());
    assert!(silent.try_join_next().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn tunnels_are_limited_for_each_token_and_node() {
    let mut cluster = Cluster::prepare(1, Options::small().with_config("dial-in.bind-port = 0"));
    cluster.set_wrapper(0, &["prlimit", "--nofile=1024:1024"]);
    let farm = Farm::start_prepared(cluster).await;
    let mut first = JoinSet::new();
    let mut second = JoinSet::new();
    let other = create_token(&farm.cluster, "other", "runner on render-*").await;
    for _ in 0..64 {
        assert_eq!(handshake(&farm, Some(&farm.token), &mut first).await, "ok");
    }
    let mut runner = farm.runner("v1", 1);
    let limit = "the token 'gpu' has reached its limit of 64 tunnels to this node";
    runner.wait_for_line(limit, |line| line.contains(limit).then_some(())).await;
    for _ in 0..64 {
        assert_eq!(handshake(&farm, Some(&other), &mut second).await, "ok");
    }
    let third = create_token(&farm.cluster, "third", "runner on render-*").await;
    let decision = handshake(&farm, Some(&third), &mut second).await;
    assert_eq!(decision, "too-many-tunnels: the node has reached its limit of 128 tunnels");

    first.shutdown().await;
    farm.register(1).await;
    farm.expect_results(&farm.send(1, &json!({})).await, "v1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_port_listens_without_the_option() {
    let cluster = Cluster::start(1, Options::small()).await;
    observe::healthy(&cluster).await;
    let sockets = Command::new("ss").args(["--listening", "--tcp", "--numeric", "--processes"]).output().unwrap();
    let sockets = String::from_utf8(sockets.stdout).unwrap();
    let owner = format!("pid={},", cluster.id(0).unwrap());
    let found = sockets.lines().filter(|line| line.contains(&owner)).filter_map(|line| line.split_whitespace().nth(3));
    let expected = [cluster.ingress(0), cluster.admin(0), cluster.node_address(0)];
    // Each port also listens on `::1`, if the machine has that address.
    let found = BTreeSet::from_iter(found.map(|address| address.replace("[::1]", "127.0.0.1")));
    assert_eq!(found, expected.iter().map(|url| url.replace("http://", "")).collect());

    let create = ["access", "token", "create", "gpu", "--grant", "runner on render-*", "--connect-key"];
    let error = cluster.try_operator(&create).await.unwrap_err();
    assert!(error.contains("no running node accepts runners") && error.contains("dial-in.bind-port"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_follows_the_rotation_of_the_authority_and_survives_a_broken_file() {
    let mut cluster = Cluster::prepare(1, Options::small());
    let certificates = Certificates::create(&cluster).await;
    let next = certificates.create_next(&cluster).await;
    let mut variables = certificates.variables(cluster.name(0), "accept");
    variables.push(port_variable(free_port()));
    cluster.set_environment(0, variables);
    let mut farm = Farm::start_prepared(cluster).await;
    let trusted = farm.cluster.folder().join("trusted.pem");
    fs::write(&trusted, certificates.authority()).unwrap();
    let options = format!("render-v1 --cacert {}", trusted.display());
    let runner = farm.spawn("runner", &mut farm.run_command(&options, "http2 v1"));
    farm.register(1).await;

    let jobs = farm.send(5, &json!({})).await;
    fs::write(&trusted, [certificates.authority(), next.authority()].concat()).unwrap();
    certificates.replace(farm.cluster.name(0), &next);
    farm.cluster.kill_and_restart(0).await;
    farm.expect_results(&jobs, "v1").await;
    farm.expect_results(&farm.send(1, &json!({})).await, "v1").await;

    fs::write(&trusted, "").unwrap();
    observe::until("a warning", async || runner.output().contains("the former one stays in use")).await;
    farm.cluster.kill_and_restart(0).await;
    farm.expect_results(&farm.send(1, &json!({})).await, "v1").await;
}
