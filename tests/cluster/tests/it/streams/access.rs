//! Tokens, grants and links.

use std::time::Duration;

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Answer, Api, Certificates, Options};
use http::Method;
use serde_json::json;

use super::{JSON, World};

/// A node that requires tokens, on which a caller has created a stream with one message.
struct Guarded {
    world: World,
    /// One header for each of [`GRANTS`].
    tokens: Vec<String>,
    url: String,
    _certificates: Certificates,
}

const GRANTS: [&str; 5] =
    ["caller on Chat in acme", "caller on Chat/echo", "caller on Other", "viewer on Chat in acme", "viewer on Other"];

impl Guarded {
    async fn start() -> Self {
        let mut world = World::start(1, Options::small()).await;
        let mut tokens = Vec::new();
        for grant in GRANTS {
            let name = format!("t{}", tokens.len());
            let command = ["access", "token", "create", &name, "--grant", grant];
            let output = world.cluster.tool(0, &command).await;
            assert!(output.is_success(), "{}", output.stderr);
            tokens.push(format!("Bearer {}", output.stdout.trim()));
        }
        let certificates = Certificates::create(&world.cluster).await;
        let mut variables = certificates.variables(world.cluster.name(0), "required");
        variables.push(("ABIDE_ACCESS__MODE".to_owned(), "required".to_owned()));
        world.cluster.set_environment(0, variables);
        let api = Api::with_authority(Duration::from_secs(30), &certificates.authority());
        world.cluster.set_api(api);
        world.cluster.terminate(0).await;
        world.cluster.start_node(0);
        let ingress = world.cluster.ingress(0).replace("http", "https");
        let url = format!("{ingress}/api/v1/scope/acme/streams/Chat/ada/a");
        eventually("the stream is created", async || {
            let api = world.cluster.api();
            let headers = [JSON, ("authorization", &tokens[0])];
            let created = api.request(Method::PUT, &url, &headers, "1").await;
            let created = created.map(|answer| answer.status);
            require(created.as_ref().is_ok_and(|status| status.is_success()), created)
        })
        .await;
        Self { world, tokens, url, _certificates: certificates }
    }

    async fn request(&self, method: Method, url: &str, token: &str) -> Answer {
        let body = if method == Method::GET { "" } else { "1" };
        let api = self.world.cluster.api();
        let headers = [JSON, ("authorization", token)];
        api.request(method, url, &headers, body).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_needs_a_grant_for_its_whole_service_in_its_scope() {
    let node = Guarded::start().await;
    let Guarded { world, tokens, url, .. } = &node;
    let status = async |method, url: &str, token: &str| node.request(method, url, token).await.status;
    for method in [Method::GET, Method::POST, Method::DELETE] {
        assert_eq!(status(method.clone(), url, "").await, 401);
        for token in &tokens[1..] {
            assert_eq!(status(method.clone(), url, token).await, 403);
        }
        for other in [url.replace("acme", "bolt"), url.replace("scope/acme/", "")] {
            assert_eq!(status(method.clone(), &other, &tokens[0]).await, 403);
        }
    }

    let admin = world.cluster.admin(0).replace("http", "https");
    let messages = format!("{admin}/api/v1/stream-messages?scope=acme&path=Chat/ada/a");
    for (token, expected, count) in [(&tokens[3], 200, 1), (&tokens[4], 404, 0)] {
        assert_eq!(status(Method::GET, &messages, token).await, expected);
        let query = json!({"query": "select path from sys_stream"}).to_string();
        let headers = [JSON, ("accept", "application/json"), ("authorization", token)];
        let rows = world.cluster.api().request(Method::POST, &format!("{admin}/query"), &headers, query).await.unwrap();
        assert_eq!(rows.expect_success()["rows"].as_array().unwrap().len(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_reads_one_stream_until_it_expires() {
    let node = Guarded::start().await;
    let api = node.world.cluster.api();
    let Guarded { tokens, url, .. } = &node;
    let status = async |method, url: &str, token: &str| node.request(method, url, token).await.status;
    let sign = async |query: &str| node.request(Method::POST, &format!("{url}?{query}"), &tokens[0]).await;
    assert_eq!(status(Method::POST, &format!("{url}?link"), "").await, 401);
    sign("link=8d").await.expect_status(400);
    let link = sign("link").await.expect_success()["url"].as_str().unwrap().to_owned();
    assert_eq!(api.get(&format!("{link}&offset=-1")).await.expect_success(), json!([1]));
    for method in [Method::PUT, Method::POST, Method::DELETE] {
        assert_eq!(status(method, &link, "").await, 403);
    }
    for forged in [link.replace("ada/a", "ada/b"), link.replace("acme", "bolt"), link.replace("link=", "link=1")] {
        api.get(&forged).await.expect_status(403);
    }
    let brief = sign("link=1s").await.expect_success()["url"].as_str().unwrap().to_owned();
    // The events end with the link.
    api.get(&format!("{brief}&offset=-1&live=sse")).await;
    eventually("the link expires", async || require(api.get(&brief).await.status == 403, "it works")).await;
}
