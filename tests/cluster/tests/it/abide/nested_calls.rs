//! Which calls without a scope the token of a tenant reaches.

use abide_test_cluster::observe::{eventually, wait_for};
use abide_test_cluster::{Api, Certificates, Cluster, Language, Options, Services};
use http::Method;
use serde_json::{Value, json};

use super::tokens::require_tokens;
use super::{Abide, WITHIN};

/// A client with the grant `admin in acme`.
struct Tenant {
    api: Api,
    admin: String,
    ingress: String,
}

/// The callees of the object `Object/acme` have the same partition key as those of the scope `acme`.
#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_reaches_its_own_callee_but_not_that_of_an_object_with_its_name() {
    let services = Services::start(Language::Shops).await;
    let mut cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&format!("{}/first", services.uri())).await;
    let abide = Abide::at(&cluster, 0);
    // This rule is accepted once the new cluster has enabled its features.
    abide.succeeds("limits set key:Object/a --scope acme --concurrency 5").await;
    let failing = json!({ "service": "Service", "steps": [{ "run": "pay", "bug": true }] });
    let calling = json!({ "service": "Object", "key": "acme", "steps": [{ "calls": [failing] }] });
    let calling_the_object = json!({ "steps": [{ "calls": [calling] }] });

    let own_root = abide.prints(&["call", "Object/a/run", &calling.to_string(), "--send", "--scope", "acme"]);
    let unscoped_root = abide.prints(&["call", "Object/acme/run", &calling.to_string(), "--send"]);
    let other_root =
        abide.prints(&["call", "Service/run", &calling_the_object.to_string(), "--send", "--scope", "bolt"]);
    wait_for(&cluster, 0, "select count(*) as found from sys_invocation where status = 'completed'", 7).await;
    let own = callee_of(&cluster, &own_root).await;
    let unscoped = callee_of(&cluster, &unscoped_root).await;
    let shared_object = callee_of(&cluster, &other_root).await;
    let of_other_tenant = callee_of(&cluster, &shared_object).await;
    let foreign = [unscoped, of_other_tenant];

    let tenant = Tenant::connect(&mut cluster).await;
    tenant.check_lists(&own, &foreign).await;
    tenant.check_reads(&own, &foreign).await;
    for id in &foreign {
        tenant.check_that_changes_are_refused(id).await;
    }
    tenant.api.patch(&format!("{}/invocations/{own}/dismiss", tenant.admin)).await.expect_status(200);
}

async fn callee_of(cluster: &Cluster, caller: &str) -> String {
    let rows = cluster.query(0, &format!("select id from sys_invocation where invoked_by_id = '{caller}'")).await;
    rows[0]["id"].as_str().unwrap().to_owned()
}

impl Tenant {
    async fn connect(cluster: &mut Cluster) -> Self {
        let certificates = Certificates::create(cluster).await;
        let token = require_tokens(cluster, &certificates, &["admin in acme"]).await.remove(0);
        let api = Api::with_token(WITHIN, &certificates.authority(), &token);
        let admin = cluster.admin(0).replace("http", "https");
        let ingress = cluster.ingress(0).replace("http", "https");
        eventually("the node serves again", async || api.query(&admin, "select id from sys_invocation").await).await;
        Self { api, admin, ingress }
    }

    async fn check_lists(&self, own: &str, foreign: &[String]) {
        let mut lists = Vec::new();
        for path in ["/invocations", "/api/v1/invocations?status=failed", "/api/v1/plans/dismiss"] {
            lists.push(self.read(path).await);
        }
        lists.push(self.table("sys_journal").await);
        for list in &lists {
            assert!(list.to_string().contains(own), "{list}");
        }

        for path in ["/api/v1/invocations/summary", "/api/v1/plans/repair?replay=false"] {
            lists.push(self.read(path).await);
        }
        for table in ["sys_invocation", "sys_invocation_status"] {
            lists.push(self.table(table).await);
        }
        for id in foreign {
            assert_eq!(self.read(&format!("/api/v1/invocations?q={id}")).await["count"], 0);
            for list in &lists {
                assert!(!list.to_string().contains(id), "{id} is in {list}");
            }
        }
    }

    async fn check_reads(&self, own: &str, foreign: &[String]) {
        // The ingress answers with the status of the handler's failure.
        for (base, path, own_status) in [
            (&self.admin, "/invocations/ID", 200),
            (&self.admin, "/api/v1/invocations/ID/why", 200),
            (&self.admin, "/api/v1/invocations/ID/export", 200),
            (&self.admin, "/api/v1/invocations/ID/journal/0/input", 200),
            (&self.ingress, "/restate/status/ID", 200),
            (&self.ingress, "/restate/attach/ID", 500),
            (&self.ingress, "/restate/output/ID", 500),
        ] {
            let url_of = |id: &str| format!("{base}{}", path.replace("ID", id));
            assert_eq!(self.api.get(&url_of(own)).await.status, own_status, "{path}");
            for id in foreign {
                assert_eq!(self.api.get(&url_of(id)).await.status, 403, "{path}");
            }
        }
    }

    async fn check_that_changes_are_refused(&self, id: &str) {
        let admin = &self.admin;
        let operations = ["cancel", "kill", "pause", "resume", "dismiss", "restart-as-new", "purge-journal", "purge"];
        for operation in operations {
            self.api.patch(&format!("{admin}/invocations/{id}/{operation}")).await.expect_status(403);
        }
        for operation in operations.into_iter().chain(["resume-checked", "repair", "answer"]) {
            let url = format!("{admin}/internal/invocations_batch_operations/{operation}");
            let body = json!({ "invocation_ids": [id], "shape": "0", "answer": "dismiss" });
            let result = self.api.post(&url, &body).await.expect_success();
            assert!(result["failed"][0]["error"].to_string().contains("needs the grant"), "{operation}: {result}");
        }
        let deleted = self.api.json(Method::DELETE, &format!("{admin}/invocations/{id}"), &Value::Null).await;
        deleted.unwrap().expect_status(403);
        self.api.post_empty(&format!("{admin}/api/v1/invocations/{id}/wake")).await.expect_status(403);
    }

    async fn read(&self, path: &str) -> Value {
        self.api.get(&format!("{}{path}", self.admin)).await.expect_success()
    }

    async fn table(&self, name: &str) -> Value {
        self.api.query(&self.admin, &format!("select id from {name}")).await.unwrap().into()
    }
}
