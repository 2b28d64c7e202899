//! Which deployments a prune selects, and changes that happen during its survey.

use abide_access::{Grant, Mode, Tokens};

use super::*;

const PRUNE: &str = "/api/v1/deployments/prune";
const NEEDS: &str = "/api/v1/deployments/needs";
/// A removal reads the invocations, the outbox, and the invocations again.
const SCANS_PER_SURVEY: usize = 3;

fn with_partitions() -> (Api, FakePartitions) {
    let partitions = FakePartitions::new(1);
    (with_ports(Ports { partitions: Some(partitions.clone()), ..Ports::default() }), partitions)
}

/// Lets the endpoint offer services that have one handler each.
fn offer(api: &Api, handlers: &[&str]) {
    let services = handlers.iter().map(|name| {
        let (service, handler) = name.split_once('/').unwrap();
        json!({"name": service, "ty": "SERVICE", "handlers": [{"name": handler}]})
    });
    *api.services.lock().unwrap() = services.collect();
}

async fn release(api: &Api, host: &str) -> String {
    api.register(json!({"uri": format!("http://{host}/"), "breaking": true})).await
}

async fn succeed(api: &Api, method: &str, path: &str, body: Value) -> Value {
    let (status, body) = api.ask(method, path, body).await;
    assert!(status < 300, "{status} {body}");
    serde_json::from_str(&body).unwrap()
}

async fn set_traffic(api: &Api, id: &str, percent: u8) {
    succeed(api, "PUT", &format!("/api/v1/deployments/{id}/traffic"), json!({"percent": percent})).await;
}

async fn planned(api: &Api, query: &str) -> BTreeSet<String> {
    let plan = succeed(api, "GET", &format!("{PRUNE}{query}"), Value::Null).await;
    let deployments = plan["deployments"].as_array().unwrap().iter();
    deployments.map(|deployment| deployment["id"].as_str().unwrap().to_owned()).collect()
}

async fn prune(api: &Api, ids: &[&str]) -> Value {
    succeed(api, "POST", PRUNE, json!({"deployment_ids": ids, "keep": 0})).await
}

/// Runs `event` while `request` waits for its first scan.
async fn during_survey<T>(partitions: &FakePartitions, request: impl Future<Output = T>, event: impl Future) -> T {
    partitions.forget_scans();
    partitions.hold_scans();
    let mut request = Box::pin(request);
    while partitions.scans().is_empty() {
        assert!(futures::poll!(&mut request).is_pending());
        tokio::task::yield_now().await;
    }
    event.await;
    partitions.release_scans();
    request.await
}

#[tokio::test]
async fn the_latest_of_each_service_are_those_to_which_rollbacks_return() {
    let api = api();
    offer(&api, &["rare/run"]);
    let rare = release(&api, "rare1").await;
    release(&api, "rare2").await;
    offer(&api, &["frequent/run"]);
    let promoted = release(&api, "v1").await;
    let oldest = release(&api, "v2").await;
    let older = release(&api, "v3").await;
    let old = release(&api, "v4").await;
    set_traffic(&api, &promoted, 100).await;
    for host in ["bad1", "bad2", "bad3"] {
        set_traffic(&api, &release(&api, host).await, 0).await;
    }
    assert_eq!(planned(&api, "").await, [oldest.clone()].into());
    assert_eq!(planned(&api, "?keep=0").await, [rare, oldest, older, old].into());
}

#[tokio::test]
async fn many_deployments_need_one_survey_and_one_write() {
    let (api, partitions) = with_partitions();
    for number in 0..20 {
        release(&api, &format!("v{number}")).await;
    }
    let body = json!({"deployment_ids": planned(&api, "").await});
    let version = async || api.context.engine.read_document(keys::SCHEMA).await.unwrap().0;
    let version_before = version().await;
    partitions.forget_scans();
    *api.write_outcomes.lock().unwrap() = vec![WriteOutcome::Unknown, WriteOutcome::Conflict];
    let response = succeed(&api, "POST", PRUNE, body.clone()).await;
    assert_eq!(response["removed"].as_array().unwrap().len(), 17);
    assert_eq!(partitions.scans().len(), SCANS_PER_SURVEY);
    assert_eq!(succeed(&api, "POST", PRUNE, body).await, response);
    assert_eq!(version().await, version_before + 1);
    assert_eq!(api.schema().deployments().count(), 3);
}

#[tokio::test]
async fn a_deployment_that_had_traffic_during_the_survey_stays() {
    let (api, partitions) = with_partitions();
    let first = release(&api, "v1").await;
    let second = release(&api, "v2").await;
    let response = during_survey(&partitions, prune(&api, &[&first, &second]), release(&api, "v3")).await;
    assert_eq!(response, json!({"removed": [first], "kept": [second]}));
    assert_eq!(partitions.scans().len(), SCANS_PER_SURVEY);

    let third = api.schema().service("greeter").unwrap().deployment.to_string();
    let response = during_survey(&partitions, prune(&api, &[&second]), set_traffic(&api, &third, 0)).await;
    assert_eq!(response, json!({"removed": [], "kept": [second]}));
}

#[tokio::test]
async fn a_rollback_that_is_undone_during_the_survey_repeats_the_survey() {
    let (api, partitions) = with_partitions();
    let first = release(&api, "v1").await;
    let second = release(&api, "v2").await;
    let there_and_back = async {
        set_traffic(&api, &second, 0).await;
        set_traffic(&api, &second, 100).await;
    };
    let response = during_survey(&partitions, prune(&api, &[&first]), there_and_back).await;
    assert_eq!(response["removed"], json!([first]));
    assert_eq!(partitions.scans().len(), 2 * SCANS_PER_SURVEY);
}

#[tokio::test]
async fn a_subscription_keeps_the_deployment_to_which_it_falls_back_during_the_survey() {
    let (api, partitions) = with_partitions();
    let first = release(&api, "v1").await;
    let second = release(&api, "v2").await;
    let cluster = json!({"name": "main", "properties": {"bootstrap.servers": "localhost:9092"}});
    succeed(&api, "POST", "/kafka-clusters", cluster).await;
    let subscription = json!({"source": "kafka://main/orders", "sink": "service://greeter/greet"});
    succeed(&api, "POST", "/subscriptions", subscription).await;
    offer(&api, &["greeter/other"]);
    release(&api, "v3").await;
    assert_eq!(planned(&api, "?keep=0").await, [first.clone()].into());

    let forced = format!("/deployments/{second}?force=true");
    let response = during_survey(&partitions, prune(&api, &[&first]), api.ask("DELETE", &forced, Value::Null)).await;
    assert_eq!(response["kept"], json!([first]));
}

#[tokio::test]
async fn nothing_is_removed_while_a_partition_does_not_answer() {
    let (api, partitions) = with_partitions();
    let first = release(&api, "v1").await;
    release(&api, "v2").await;
    let body = json!({"deployment_ids": [first], "keep": 0});
    partitions.drop_summaries();
    for (method, path, body) in [("GET", NEEDS, Value::Null), ("GET", PRUNE, Value::Null), ("POST", PRUNE, body)] {
        let crash = async { partitions.drop_scans() };
        let (status, text) = during_survey(&partitions, api.ask(method, path, body), crash).await;
        assert_eq!(status, 503, "{method} {path}: {text}");
    }
    assert_eq!(api.schema().deployments().count(), 2);
}

#[tokio::test]
async fn a_limited_token_sees_only_the_needs_of_deployments_that_it_covers() {
    let mut tokens = Tokens::default();
    let [admin, viewer, limited] = ["admin", "viewer", "developer on mine"].map(|name| {
        let grant: Grant = name.parse().unwrap();
        format!("Bearer {}", tokens.create(name, [grant], 0, None).unwrap())
    });
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let api = with_ports(Ports { access: Some(access), ..Ports::default() });
    let ask = async |token: &str, method: &str, path: &str, body: Value| {
        let headers = [("authorization", token), ("content-type", "application/json")];
        let (_, _, body) = api.raw(method, path, &headers, body.to_string()).await;
        serde_json::from_str::<Value>(&body).unwrap()
    };
    offer(&api, &["mine/run"]);
    let own = ask(&admin, "POST", "/deployments", json!({"uri": "http://user:secret@own/"})).await;
    offer(&api, &["mine/run", "theirs/run"]);
    ask(&admin, "POST", "/deployments", json!({"uri": "http://shared/"})).await;

    let needs = ask(&limited, "GET", NEEDS, Value::Null).await;
    assert_eq!(needs["deployments"].as_array().unwrap().len(), 1);
    assert_eq!(needs["deployments"][0]["id"], own["id"]);
    let plan = ask(&viewer, "GET", &format!("{PRUNE}?keep=1"), Value::Null).await;
    let address = plan["deployments"][0]["address"].as_str().unwrap();
    assert!(address.contains("own") && !address.contains("secret"), "{address}");
}
