//! A large state is read in pages, and one entry of it changes between two invocations.

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Cluster, Language, Options, Services};
use http::Method;
use serde_json::{Map, Value, json};

use super::{Abide, SLOW};

const ENTRIES: usize = 10_000;

#[tokio::test(flavor = "multi_thread")]
async fn one_entry_of_a_large_state_can_be_repaired() {
    let services = Services::start(Language::Lifecycle).await;
    let cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&services.uri()).await;
    let abide = Abide::at(&cluster, 0);
    large_value(&cluster, &abide).await;
    many_entries(&cluster, &abide).await;
    held_key(&cluster, &abide).await;
}

async fn large_value(cluster: &Cluster, abide: &Abide) {
    let url = format!("{}/api/v1/state/TsStore/large/text", abide.admin);
    let value = format!("\"{}\"", "x".repeat(10_000_000));
    // The version of the state machine is raised shortly after the start.
    eventually("an entry can be set", async || {
        let set = cluster.api().request(Method::PUT, &url, &[], value.clone());
        let set = set.await.map_err(|error| error.to_string())?;
        require(set.status == 200, set.text())
    })
    .await;
    abide.prints("state set TsStore large count 7");
    assert_eq!(abide.prints("call TsStore/large/size"), "10000000");
    let listed = abide.prints("state get TsStore large");
    assert!(listed.contains("9.5 MiB") && listed.len() < 300, "{listed}");
    let stale = format!("{url}?version=none");
    let refused = cluster.api().request(Method::PUT, &stale, &[], "1");
    refused.await.unwrap().expect_status(409);
}

async fn many_entries(cluster: &Cluster, abide: &Abide) {
    let entries = (0..ENTRIES).map(|index| (format!("e{index:04}"), Value::from("1")));
    let body = json!({"object_key": "many", "new_state": Map::from_iter(entries)});
    let url = format!("{}/services/TsStore/state", abide.admin);
    cluster.api().post(&url, &body).await.expect_status(202);
    abide.prints("state set TsStore many e5000 2");
    abide.prints("state clear TsStore many e5001 --yes");
    let get = ["state", "get", "TsStore", "many"];
    assert_eq!(abide.json(&get).len(), ENTRIES - 1);
    assert_eq!(
        abide.json(&[&get[..], &["--prefix", "e5", "--limit", "2"]].concat()),
        [json!({"name": "e5000", "value": 2}), json!({"name": "e5002", "value": 1})]
    );
    let cleared = abide.run("state clear TsStore many --yes");
    assert!(cleared.code == Some(0) && cleared.stderr.len() < 200, "{}", cleared.stderr);
}

async fn held_key(cluster: &Cluster, abide: &Abide) {
    abide.prints("call TsStore/held/add 5");
    let holder = abide.prints(&["call", "TsStore/held/slowAdd", SLOW, "--send"]);
    for name in ["count", "other"] {
        let url = format!("{}/api/v1/state/TsStore/held/{name}", abide.admin);
        let read = cluster.api().get(&url).await;
        let tag = read.headers.get("etag").map(|tag| tag.to_str().unwrap());
        let url = format!("{url}?version={}", tag.unwrap_or("none"));
        let queued = cluster.api().request(Method::PUT, &url, &[], "100");
        queued.await.unwrap().expect_status(202);
    }
    let get = "state get TsStore held";
    assert_eq!(abide.json(get), [json!({"name": "count", "value": 5})]);
    abide.succeeds(&["invocations", "wake", &holder, "--yes"]).await;
    abide.until(&holder, "succeeded").await;
    // The handler has written `count`, so only the other change applies.
    assert_eq!(abide.json(get), [json!({"name": "count", "value": 6}), json!({"name": "other", "value": 100})]);
}
