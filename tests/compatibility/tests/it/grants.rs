//! The grants of tenants in a cluster with two versions.

use abide_test_cluster::observe::{self, eventually};
use abide_test_cluster::{Api, Certificates, Clients, Cluster, Options};
use abide_test_compatibility::{Draws, Release};
use serde_json::json;

const RELEASED: usize = 0;
/// This node leads no partition.
const CURRENT: usize = 1;

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_reads_its_nested_call_from_a_leader_of_the_last_release() {
    let mut cluster = Cluster::prepare(2, Options::small());
    let roles = ("ABIDE_ROLES".to_owned(), r#"["http-ingress", "admin"]"#.to_owned());
    cluster.set_program(RELEASED, Release::server(Release::LAST));
    // The other node starts later.
    cluster.set_environment(RELEASED, vec![("ABIDE_AUTO_PROVISION_TIMEOUT".to_owned(), "0s".to_owned())]);
    cluster.start_node(RELEASED);
    cluster.wait_until_node_serves(RELEASED).await;
    observe::rows(&cluster, "upgrade status", |rows| rows[0]["state"] == "finalized").await;
    Draws::register(&cluster).await;
    let token = cluster.tool(RELEASED, &["access", "token", "create", "acme", "--grant", "admin in acme"]).await;
    assert!(token.is_success(), "{token:?}");

    let certificates = Certificates::create(&cluster).await;
    cluster.terminate(RELEASED).await;
    for node in [RELEASED, CURRENT] {
        let mut variables = certificates.variables(cluster.name(node), "required");
        variables.push(("ABIDE_ACCESS__MODE".to_owned(), "required".to_owned()));
        if node == CURRENT {
            variables.push(roles.clone());
        }
        cluster.set_environment(node, variables);
        cluster.start_node(node);
    }
    let tenant = Api::with_token(Clients::TIMEOUT, &certificates.authority(), token.stdout.trim());
    let admin = cluster.admin(CURRENT).replace("http", "https");
    let ingress = cluster.ingress(CURRENT).replace("http", "https");
    eventually("the nodes serve", async || tenant.query(&admin, "select id from sys_invocation").await).await;

    let job = json!({ "name": "outer", "wait": { "call_of": { "name": "inner", "wait": "nothing" } } });
    tenant.post(&format!("{ingress}/restate/scope/acme/call/Work/run"), &job).await.expect_success();
    let listed = tenant.get(&format!("{admin}/invocations")).await.expect_success();
    let invocations = listed["invocations"].as_array().expect("a list");
    assert_eq!(invocations.len(), 2, "{listed}");
    for invocation in invocations {
        let id = invocation["id"].as_str().expect("an id");
        tenant.get(&format!("{admin}/invocations/{id}")).await.expect_status(200);
        for verb in ["attach", "output", "status"] {
            tenant.get(&format!("{ingress}/restate/{verb}/{id}")).await.expect_status(200);
        }
    }
}
