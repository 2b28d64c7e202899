//! What the commands show and change for a token with a limited grant.

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Certificates, Cluster, Language, Options, Services};
use serde_json::{Value, json};

use super::Abide;

const GRANTS: [&str; 5] =
    ["viewer in acme", "operator in acme", "viewer on Service in bolt", "viewer on Object", "viewer on Workflow/run"];

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_lists_only_its_own_things_and_repairs_them_only_as_an_operator() {
    let services = Services::start(Language::Shops).await;
    let mut cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&format!("{}/first", services.uri())).await;
    let abide = Abide::at(&cluster, 0);
    abide.succeeds("limits set key:Object/a --scope acme --concurrency 5").await;
    for subject in ["acme", "bolt", "*", "service:Service"] {
        abide.prints(&["limits", "set", subject, "--concurrency", "5"]);
    }
    let task = json!({ "service": "Service", "steps": [{ "run": "pay", "bug": true }] }).to_string();
    let send = |scope| abide.prints(&["call", "Service/run", &task, "--send", "--scope", scope]);
    let [first, second, foreign] = ["acme", "acme", "bolt"].map(send);
    for id in [&first, &second, &foreign] {
        abide.until(id, "failed").await;
    }
    let certificates = Certificates::create(&cluster).await;
    let tokens = require_tokens(&mut cluster, &certificates, &GRANTS).await;
    let abide = Abide { admin: abide.admin.replace("http", "https"), ingress: abide.ingress };
    let run = |grant: usize, command: &str| {
        let options = format!("--json --yes --cacert {}/ca.pem --token {}", certificates.folder(), tokens[grant]);
        abide.run(&*format!("{command} {options}"))
    };
    let listed = |grant: usize, command: &str, field: &str| {
        let output = run(grant, command);
        assert!(output.is_success(), "{}: {command}: {output:?}", GRANTS[grant]);
        Value::from_iter(output.json().iter().map(|row| row[field].clone()))
    };
    eventually("the node serves again", async || {
        let output = run(0, "invocations --handler run");
        require(output.stdout.contains(&first), output)
    })
    .await;

    for (grant, ids, counts, rules) in [
        (0, json!([second, first]), json!([2]), json!(["acme", "key:Object@acme/a"])),
        (2, json!([foreign]), json!([1]), json!([])),
        (3, json!([]), json!([]), json!(["key:Object@acme/a"])),
    ] {
        assert_eq!(listed(grant, "invocations", "id"), ids);
        assert_eq!(listed(grant, "incidents", "count"), counts);
        assert_eq!(listed(grant, "limits", "pattern"), rules);
        for command in ["deployments", "runners", "schedules", "streams", "state get Object"] {
            listed(grant, command, "id");
        }
    }
    assert_eq!(listed(0, "invocations --limit 1", "id"), json!([second]));
    assert_eq!(listed(2, "services", "name"), json!(["Service"]));
    assert_eq!(listed(2, "services show Service", "name"), json!(["Service"]));
    assert_eq!(listed(4, "services", "name"), json!(["Workflow"]));
    assert_eq!(listed(4, "services", "handlers")[0].as_array().unwrap().len(), 1);
    assert!(run(2, "services show Object").stderr.contains("needs the grant"));

    for change in ["dismiss", "restart --repair --accept went-on"] {
        for (grant, id) in [(0, &first), (1, &foreign)] {
            let refused = run(grant, &format!("invocations {change} {id}"));
            assert_eq!(refused.code, Some(1), "{}: {change}: {refused:?}", GRANTS[grant]);
        }
    }
    assert_eq!(listed(0, "invocations", "id"), json!([second, first]));
    assert_eq!(listed(2, "incidents", "count"), json!([1]));
    listed(1, &format!("invocations dismiss {second}"), "id");
    assert_eq!(listed(0, "incidents", "count"), json!([1]));
}

/// Restarts the only node with access control. Returns a token for each grant.
pub(crate) async fn require_tokens(cluster: &mut Cluster, certificates: &Certificates, grants: &[&str]) -> Vec<String> {
    let mut tokens = Vec::new();
    for grant in grants {
        let name = format!("t{}", tokens.len());
        let output = cluster.tool(0, &["access", "token", "create", &name, "--grant", *grant]).await;
        assert!(output.is_success(), "{}", output.stderr);
        tokens.push(output.stdout.trim().to_owned());
    }
    let mut variables = certificates.variables(cluster.name(0), "required");
    variables.push(("ABIDE_ACCESS__MODE".to_owned(), "required".to_owned()));
    cluster.set_environment(0, variables);
    cluster.terminate(0).await;
    cluster.start_node(0);
    tokens
}
