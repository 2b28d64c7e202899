//! Two tenants use the same key of an object, and neither reaches the object of the other.

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Api, Certificates, Cluster, Language, Options, Services};
use http::Method;
use serde_json::{Value, json};

use super::{Abide, SLOW, WITHIN};

/// A cluster in which `TsStore/k` has the count 1 in `acme`, 2 in `bolt`, and 3 outside all scopes.
async fn start(nodes: usize) -> (Services, Cluster, Abide) {
    let services = Services::start(Language::Lifecycle).await;
    let cluster = Cluster::start(nodes, Options::small()).await;
    cluster.register(&services.uri()).await;
    let abide = Abide::at(&cluster, 0);
    let state = json!({"object_key": "k", "scope": "bolt", "new_state": {"count": "2"}});
    cluster.configure(Method::POST, "/services/TsStore/state", &state).await;
    abide.succeeds("call TsStore/k/add 1 --scope acme --idempotency-key first").await;
    abide.prints("call TsStore/k/add 3 --idempotency-key first");
    (services, cluster, abide)
}

fn counts(abide: &Abide) -> [String; 3] {
    [" --scope acme", " --scope bolt", ""].map(|scope| abide.prints(&format!("call TsStore/k/add 0{scope}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_change_only_the_scope_that_they_name() {
    let (_services, cluster, abide) = start(1).await;
    abide.rejects("call TsStore/k/add 1 --scope ..", 2, "scope");
    assert_eq!(counts(&abide), ["1", "2", "3"]);
    let scopes = |command: &str| Value::from_iter(abide.json(command).iter().map(|row| row["scope"].clone()));
    assert_eq!(scopes("state get TsStore"), json!([null, "acme", "bolt"]));
    assert_eq!(scopes("state get TsStore --scope bolt"), json!(["bolt"]));
    abide.prints("state set TsStore k count 7 --scope acme");
    abide.prints("state clear TsStore k --scope bolt --yes");
    assert_eq!(abide.json("state get TsStore k --scope acme"), [json!({"name": "count", "value": 7})]);
    assert_eq!(counts(&abide), ["7", "0", "3"]);

    let hold = |scope: &str| abide.prints(&["call", "TsStore/held/slowAdd", SLOW, "--send", "--scope", scope]);
    let [acme, bolt, waiting] = ["acme", "bolt", "bolt"].map(hold);
    assert!(abide.prints(&["invocations", "why", &waiting]).contains(&bolt));
    for (query, expected) in [
        ("invocation_id as id from sys_keyed_service_status where service_key = 'held' and scope = 'acme'", &acme),
        ("id from sys_inbox where service_name = 'TsStore' and service_key = 'held'", &waiting),
        ("id from sys_invocation where target_service_key = 'held' and scope <> 'bolt'", &acme),
    ] {
        assert_eq!(cluster.query(0, &format!("select {query}")).await, [json!({"id": expected})], "{query}");
    }
    abide.rejects("invocations kill TsStore/held --yes", 2, "--scope");
    abide.rejects("invocations kill held --yes", 2, "--scope");
    abide.rejects(&format!("invocations kill {bolt} --scope acme --yes"), 1, "in acme");
    assert!(abide.prints("invocations kill TsStore/held --scope acme --yes").contains(&acme));
    assert_eq!(scopes("invocations list --status unfinished"), json!(["bolt", "bolt"]));
    let next = hold("acme");
    let plan = abide.run("invocations kill --search TsStore/held").stderr;
    assert!(plan.contains("2 scopes: acme, bolt"), "{plan}");
    abide.prints("invocations kill --scope bolt --yes");
    assert_eq!(scopes("invocations list --status unfinished"), json!(["acme"]));
    abide.prints(&format!("invocations kill {next} --scope acme --yes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_state_apply_to_each_scope() {
    let (_services, cluster, abide) = start(1).await;
    cluster.configure(Method::PATCH, "/services/TsStore", &json!({"state_size_limit": 100})).await;
    abide.prints(&format!("state set TsStore k text {} --raw --scope acme", "x".repeat(100)));
    let add =
        async |scope: &str| cluster.call(0, &format!("restate/scope/{scope}/call/TsStore/k/add"), &json!(1000)).await;
    add("acme").await.expect_status(413);
    assert_eq!(add("bolt").await.expect_success(), 1002);

    cluster.configure(Method::PATCH, "/services/TsStore", &json!({"state_retention": "1s"})).await;
    abide.prints("state set TsStore later count 1 --scope acme");
    observe::wait_for(&cluster, 0, "select count(key) as found from state", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_change_keeps_its_scope_after_a_failover() {
    let (_services, mut cluster, abide) = start(3).await;
    let holder = abide.prints(&["call", "TsStore/k/slowAdd", SLOW, "--send", "--scope", "acme"]);
    for (scope, count, status) in [("acme", 10, 202), ("bolt", 20, 200)] {
        let path = format!("/api/v1/state/TsStore/k/count?scope={scope}");
        cluster.ask(0, Method::PUT, &path, &json!(count)).await.expect_status(status);
    }
    let partition = cluster.partition_of(&holder).await;
    assert_eq!(cluster.operator("partitions locate k --scope acme").await[0]["partition"], partition);
    let leader = cluster.leader_of(partition).await.node;
    cluster.kill(leader);
    let survivor = (leader + 1) % 3;
    observe::leaders_leave(&cluster, survivor, &[leader]).await;
    let abide = Abide::at(&cluster, survivor);
    abide.succeeds("invocations kill TsStore/k --scope acme --yes").await;
    assert_eq!(counts(&abide), ["10", "20", "3"]);
}

/// Restarts the only node with access control. Returns a client for each grant.
async fn require_tokens(cluster: &mut Cluster, certificates: &Certificates, grants: &[&str]) -> Vec<Api> {
    let tokens = super::tokens::require_tokens(cluster, certificates, grants).await;
    tokens.iter().map(|token| Api::with_token(WITHIN, &certificates.authority(), token)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_reads_the_result_of_a_key_that_equals_its_scope() {
    let (_services, mut cluster, abide) = start(1).await;
    let [own, foreign] =
        [" --scope acme", ""].map(|scope| abide.prints(&format!("call TsStore/acme/add 1 --send{scope}")));
    let certificates = Certificates::create(&cluster).await;
    let client = require_tokens(&mut cluster, &certificates, &["caller in acme"]).await.remove(0);
    for (id, expected) in [(own, 200), (foreign, 403)] {
        let url = format!("{}/restate/invocation/{id}/attach", cluster.ingress(0).replace("http", "https"));
        eventually(&url, async || {
            let answer = client.request(Method::GET, &url, &[], "").await.map_err(|error| error.to_string())?;
            require(answer.status == expected, answer.text())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_reaches_the_state_of_another_scope() {
    let (_services, mut cluster, abide) = start(1).await;
    // The key equals the scope, so the two ids have the same partition key.
    let own = abide.prints("call TsStore/acme/add 1 --delay 1h --scope acme");
    let foreign = abide.prints("call TsStore/acme/add 1 --delay 1h");
    let certificates = Certificates::create(&cluster).await;
    let grants = ["operator in acme", "viewer on TsStore in bolt", "operator on TsStore/add", "operator on Other"];
    let clients = require_tokens(&mut cluster, &certificates, &grants).await;
    let admin = cluster.admin(0).replace("http", "https");
    for (client, count) in clients.iter().zip(["1", "2"]) {
        eventually("a tenant reads only its own state", async || {
            let rows = client.query(&admin, "select value_utf8 from state where key = 'count'").await?;
            require(rows == [json!({"value_utf8": count})], rows)
        })
        .await;
    }
    clients[0].get(&format!("{admin}/invocations/{own}")).await.expect_status(200);
    clients[0].get(&format!("{admin}/invocations/{foreign}")).await.expect_status(403);

    for scope in [Some("acme"), Some("bolt"), None] {
        let query = scope.map(|scope| format!("?scope={scope}")).unwrap_or_default();
        let body = json!({"object_key": "k", "scope": scope, "new_state": {}});
        for (method, path) in [
            (Method::GET, "api/v1/state/TsStore/k"),
            (Method::GET, "api/v1/state/TsStore/k/count"),
            (Method::GET, "api/v1/state-entries/TsStore/k"),
            (Method::PUT, "api/v1/state/TsStore/k/count"),
            (Method::DELETE, "api/v1/state/TsStore/k/count"),
            (Method::POST, "services/TsStore/state"),
        ] {
            // A change refuses a parameter or a body that it does not read.
            let (url, body) = match method {
                Method::POST => (format!("{admin}/{path}"), &body),
                Method::DELETE => (format!("{admin}/{path}{query}"), &json!({})),
                _ => (format!("{admin}/{path}{query}"), &body),
            };
            let allowed = [scope == Some("acme"), scope == Some("bolt") && method == Method::GET, false, false];
            for (index, client) in clients.iter().enumerate() {
                let status = client.json(method.clone(), &url, body).await.unwrap().status;
                let is_expected = if allowed[index] { status.is_success() } else { status == 403 };
                assert!(is_expected, "{}: {method} {url}: {status}", grants[index]);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pause_of_a_key_in_one_scope_spares_the_others() {
    let (_services, _cluster, abide) = start(1).await;
    abide.rejects("limits pause service:TsStore --scope acme", 2, "the whole scope");
    // In this order, the test also shows that a resumed key is not exempt from the wider rule.
    for subject in ["key:TsStore/k", "key:TsStore/*"] {
        let paused = abide.run(&["limits", "pause", subject, "--scope", "acme"]);
        assert!(paused.is_success() && paused.stderr.is_empty(), "{paused:?}");
        // Leaders learn of a rule shortly after its change.
        let held = eventually("a call waits for the rule", async || {
            let id = abide.prints("call TsStore/k/add 0 --send --scope acme");
            let rules = abide.json("limits");
            require(rules.iter().any(|rule| rule["num_waiting"] == 1), rules).map(|()| id)
        })
        .await;
        assert_eq!(abide.prints("call TsStore/k/add 0 --scope bolt"), "2");
        assert_eq!(abide.prints("call TsStore/k/add 0"), "3");
        assert_ne!(abide.json(&["invocations", "show", &held])[0]["status"], "completed");
        assert!(abide.run("limits resume key:TsStore/k").stderr.contains("warning: key:TsStore@acme/"));
        abide.prints(&["limits", "resume", subject, "--scope", "acme"]);
        assert_eq!(abide.json("limits"), [] as [Value; 0]);
        assert_eq!(counts(&abide), ["1", "2", "3"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_changes_select_a_period() {
    let (_services, _cluster, abide) = start(1).await;
    let [early, middle, late] = [(); 3].map(|()| abide.prints("call TsStore/k/add 1 --delay 1h --scope acme"));
    let created = |id: &str| abide.json(&["invocations", "list", id])[0]["created_at"].as_str().unwrap().to_owned();
    let ids = |command: &str| Value::from_iter(abide.json(command).iter().map(|row| row["id"].clone()));
    let period = format!("--since {} --until {}", created(&middle), created(&late));
    assert_eq!(ids(&format!("invocations {period}")), json!([middle]));
    assert_eq!(ids("invocations --until 1h"), json!([]));
    abide.rejects("invocations --since 1h --until 2h", 2, "invalid period");
    abide.prints(&format!("invocations kill {period} --yes"));
    assert_eq!(ids("invocations --since 1h --status scheduled"), json!([late, early]));
}
