//! Lists and journals are complete beyond the size of a page, and a change takes a name in one meaning.

use abide_test_cluster::{Cluster, Language, Options, Services};
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::json;

use super::{Abide, SLOW};

/// More than a leader remembers, and than one page contains.
const MANY: usize = 1_250;
/// The largest list that the server returns in one response.
const RESPONSE_MAX: usize = 10_000;

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_complete_and_names_have_one_meaning() {
    let services = Services::start(Language::Lifecycle).await;
    let options = Options::small().with_partitions(1);
    let cluster = Cluster::start(1, options).await;
    cluster.register(&services.uri()).await;
    let abide = Abide::at(&cluster, 0);
    names(&abide).await;
    lists(&cluster, &abide).await;

    let input = json!({"count": 510, "size": 1});
    let long = cluster.send(0, "TsBasics/largeSteps", &input).await;
    cluster.attach(0, &long).await.expect_success();
    let shown = abide.json(&["invocations", "show", &long]).remove(0);
    assert_eq!(shown["steps"].as_array().unwrap().len(), 512);
    abide.prints(&["invocations", "restart", &long, "--from", "1019"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_is_complete_beyond_the_size_of_a_response() {
    let services = Services::start(Language::Lifecycle).await;
    let cluster = Cluster::start(1, Options::small().with_partitions(2)).await;
    cluster.register(&services.uri()).await;
    send_delayed_calls(&cluster, RESPONSE_MAX + 100).await;

    let abide = Abide::at(&cluster, 0);
    let all = abide.json("invocations list acme");
    assert_eq!(all.len(), RESPONSE_MAX + 100);
    let limit = RESPONSE_MAX + 50;
    let newest = abide.json(&["invocations", "list", "acme", "--limit", &limit.to_string()]);
    assert!(newest == all[..limit], "the newest {limit} differ");
}

async fn names(abide: &Abide) {
    let ended = abide.prints("call TsStore/7/add 1 --send");
    abide.until(&ended, "succeeded").await;
    let labels = ["-H", "x-abide-label-after: TsStore/7", "-H", "x-abide-label-floor: 7"];
    let other = abide.prints(&[&["call", "TsStore/8/slowAdd", SLOW, "--send"], &labels[..]].concat());
    let kill = |name| ["invocations", "kill", name, "--yes"];
    abide.rejects(&kill("TsStore/7"), 1, &ended);
    abide.rejects(&kill("7"), 2, "several invocations");
    assert_eq!(abide.json("invocations show TsStore/7")[0]["id"], ended);
    abide.prints("invocations purge TsStore/7 --yes");
    abide.rejects(&kill("TsStore/7"), 1, "does not exist");
    let twice = "invocations kill after=TsStore/7 TsStore/8 --yes";
    assert_eq!(abide.prints(twice), format!("{other} killed"));
}

async fn send_delayed_calls(cluster: &Cluster, count: usize) {
    let url = format!("{}/TsBasics/echo/send?delay=1h", cluster.ingress(0));
    let headers = [("x-abide-label-tenant", "acme"), ("content-type", "application/json")];
    let sends = stream::iter(0..count).map(async |_| {
        let sent = cluster.api().request(Method::POST, &url, &headers, "1").await;
        sent.unwrap().expect_success();
    });
    sends.buffer_unordered(16).count().await;
}

async fn lists(cluster: &Cluster, abide: &Abide) {
    send_delayed_calls(cluster, MANY).await;
    for _ in 0..5 {
        let id = abide.prints(&["call", "TsStore/9/slowAdd", SLOW, "--send", "-H", "x-abide-label-tenant: acme"]);
        abide.until(&id, "running").await;
        abide.prints(&["invocations", "kill", &id, "--yes"]);
    }
    let count = |conditions: &[&str]| abide.json(&[&["invocations", "list"], conditions].concat()).len();
    assert_eq!(count(&["acme", "--status", "failed"]), 5);
    assert_eq!(count(&["acme", "--limit", "2000"]), MANY + 5);
    assert_eq!(count(&["--status", "scheduled", "--limit", "2000"]), MANY);
    let all = abide.json("invocations list acme");
    assert_eq!(all.len(), MANY + 5);
    for limit in [1_100, 20_000] {
        let newest = abide.json(&["invocations", "list", "acme", "--limit", &limit.to_string()]);
        assert!(newest.iter().eq(all.iter().take(limit)), "the newest {limit} differ");
    }
    let get = async |path| cluster.ask(0, Method::GET, path, &json!(null)).await.json();
    assert_eq!(get("/invocations?key=9&limit=4").await["complete"], false);
    assert_eq!(get("/invocations?key=9&limit=5").await["complete"], true);
    assert_eq!(get("/api/v1/invocations?q=acme&key=9").await["count"], 5);
    let page = get("/api/v1/invocations?q=acme&limit=1100").await;
    assert_eq!(page["invocations"].as_array().unwrap().len(), 1_100);
}
