//! What clients with limited grants can learn.

use abide_partition_client::api::HeldMemory;
use abide_types::{AwakeableId, InvocationId, RunTag};

use super::*;

/// An ingress that requires tokens, and a client with one grant.
struct Client {
    running: Running,
    secret: String,
}

impl Client {
    async fn start(fake: &FakePartitions, grant: &str) -> Self {
        let mut tokens = Tokens::default();
        let grant: Grant = grant.parse().unwrap();
        let secret = tokens.create("shop", [grant], 0, None).unwrap();
        let access = AccessControl::new(Mode::Required);
        access.set_tokens(&tokens);
        let options = IngressOptions { access: Arc::new(access), ..IngressOptions::default() };
        let running = start(fake, options).await;
        Self { running, secret }
    }

    /// The status and the body of the response. Requests with a body use POST.
    async fn ask(&self, path: &str, body: &str) -> (u16, String) {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let secret = &self.secret;
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\nhost: x\nauthorization: Bearer {secret}\ncontent-length: {length}\nconnection: close\n\n{body}"
        );
        let response = self.running.exchange(&request).await;
        let status = response.split(' ').nth(1).unwrap().parse().unwrap();
        (status, response.split_once("\n\n").unwrap().1.to_owned())
    }
}

fn workflow(key: &str) -> (InvocationId, InvocationTarget) {
    let target = InvocationTarget {
        service: "wf".to_owned(),
        key: Some(key.to_owned()),
        handler: "run".to_owned(),
        service_kind: ServiceKind::Workflow,
        handler_kind: HandlerKind::Workflow,
    };
    (target.scoped_id(None, None, 0), target)
}

/// Partitions in which the workflow with the key `known` has completed.
fn with_workflow() -> FakePartitions {
    let fake = FakePartitions::new(4);
    let (id, target) = workflow("known");
    let finished =
        Finished { outcome: Outcome::Value(Bytes::new()), expires_at: None, target, memory: HeldMemory::default() };
    fake.insert_result(id, finished);
    fake
}

/// The paths and bodies of all requests that refer to a workflow.
fn requests_for(key: &str) -> Vec<(String, String)> {
    let (invocation, _) = workflow(key);
    let awakeable = AwakeableId { run: RunTag::NONE, invocation, signal: 17 };
    let by_key = json!({"target": "workflow", "workflowName": "wf", "workflowKey": key});
    let by_id = json!({"target": "invocation", "invocationId": invocation.to_string()});
    let mut requests = vec![(format!("/restate/awakeables/{awakeable}/resolve"), "1".to_owned())];
    for verb in ["attach", "output", "status"] {
        requests.extend([
            (format!("/restate/workflow/wf/{key}/{verb}"), String::new()),
            (format!("/restate/{verb}/{invocation}"), String::new()),
            (format!("/restate/invocation/{invocation}/{verb}"), String::new()),
            (format!("/restate/{verb}"), by_key.to_string()),
            (format!("/restate/{verb}"), by_id.to_string()),
        ]);
    }
    requests
}

#[tokio::test]
async fn refusals_do_not_reveal_which_workflows_of_others_exist() {
    let fake = with_workflow();
    for grant in ["caller on greeter", "caller on wf/peek", "caller in tenant"] {
        let client = Client::start(&fake, grant).await;
        for (known, unknown) in requests_for("known").iter().zip(requests_for("unknown")) {
            let refusal = client.ask(&known.0, &known.1).await;
            assert_eq!(refusal.0, 403, "{grant}: {known:?}");
            assert_eq!(refusal, client.ask(&unknown.0, &unknown.1).await);
        }
    }
    assert!(fake.signals().is_empty());
}

#[tokio::test]
async fn callers_read_their_own_workflows() {
    let fake = with_workflow();
    for grant in ["caller", "caller on wf", "caller on wf/run"] {
        let client = Client::start(&fake, grant).await;
        for (path, body) in requests_for("known") {
            let (status, body) = client.ask(&path, &body).await;
            assert!(matches!(status, 200 | 202), "{grant}: {path}: {body}");
        }
        let unknown = client.ask("/restate/workflow/wf/unknown/output", "").await;
        assert_eq!(unknown.0, 404, "{grant}");
    }
}

#[tokio::test]
async fn refusals_do_not_reveal_which_services_of_others_exist() {
    let client = Client::start(&FakePartitions::new(4), "caller on greeter").await;
    for path in [
        "/NAME/hi",
        "/NAME/k/add/send",
        "/restate/call/NAME",
        "/restate/send/NAME/k/add",
        "/restate/scope/tenant/call/NAME/hi",
        "/restate/invocation/NAME/k/add/key/output",
    ] {
        let (status, unknown) = client.ask(&path.replace("NAME", "unknown"), "").await;
        assert_eq!(status, 403, "{path}");
        for name in ["counter", "priv", "old"] {
            let refusal = client.ask(&path.replace("NAME", name), "").await;
            assert_eq!(refusal, (403, unknown.replace("unknown", name)));
        }
    }
    let listed = client.ask("/restate/health", "").await;
    assert_eq!(listed, (200, r#"{"services":["greeter"]}"#.to_owned()));
    let anonymous = client.running.exchange(HEALTH).await;
    assert!(anonymous.ends_with(r#"{"services":[]}"#), "{anonymous}");
}

#[tokio::test]
async fn the_status_of_the_cluster_needs_a_viewer_without_limits() {
    for (grant, expected) in
        [("caller on greeter", 403), ("caller", 403), ("admin on greeter", 403), ("viewer", 200), ("admin", 200)]
    {
        let client = Client::start(&FakePartitions::new(4), grant).await;
        for path in ["/api/v1/cluster/stats", "/api/v1/cluster/stats/"] {
            assert_eq!(client.ask(path, "").await.0, expected, "{grant}");
        }
    }
}
