//! Restate and Abide with the same virtual object, `Store`. Start at [`Pair::start`].

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Answer, Api, Cluster, Options, installed_program, serve};
use abide_test_differential::peer::Peer;
use restate_sdk::context::RequestTarget;
use restate_sdk::prelude::*;
use serde_json::{Value, json};

struct Store;

#[object]
impl Store {
    #[handler]
    async fn add(&self, ctx: ObjectContext<'_>) -> HandlerResult<Json<Value>> {
        let count = ctx.get::<u64>("count").await?.unwrap_or(0) + 1;
        ctx.set("count", count);
        Ok(Json(json!([ctx.scope(), ctx.key(), ctx.limit_key(), count])))
    }

    #[handler]
    async fn count(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<u64> {
        Ok(ctx.get::<u64>("count").await?.unwrap_or(0))
    }

    #[handler]
    async fn reset(&self, ctx: ObjectContext<'_>) -> HandlerResult<()> {
        ctx.clear_all();
        Ok(())
    }

    /// Calls `add` of the same key, in the given scope or without one.
    #[handler]
    async fn forward(&self, ctx: ObjectContext<'_>, scope: Json<Value>) -> HandlerResult<Json<Value>> {
        let mut request = ctx.request::<(), Json<Value>>(RequestTarget::object("Store", ctx.key(), "add"), ());
        if let Value::String(scope) = scope.into_inner() {
            request = request.scope(scope);
        }
        Ok(request.call().await?)
    }

    /// Holds the lock until it is cancelled.
    #[handler]
    async fn hold(&self, ctx: ObjectContext<'_>) -> HandlerResult<()> {
        ctx.awakeable::<String>().1.await?;
        Ok(())
    }

    /// Stores a [`pattern`] with its length as the name.
    #[handler]
    async fn fill(&self, ctx: ObjectContext<'_>, length: u32) -> HandlerResult<()> {
        ctx.set(&length.to_string(), pattern(length));
        Ok(())
    }
}

/// Bytes that are not UTF-8.
pub(crate) fn pattern(length: u32) -> Vec<u8> {
    (0..length).map(|at| (at % 257) as u8).collect()
}

/// Both servers. Dropping it stops them.
pub(crate) struct Pair {
    pub(crate) restate: Server,
    pub(crate) abide: Server,
    _processes: (Peer, Cluster),
}

impl Pair {
    pub(crate) async fn start() -> Self {
        Self::with_peer("differential/peer", Some("a")).await
    }

    /// Uses the Restate server that is installed in `folder`. With a `scope`, waits until its objects can be called.
    pub(crate) async fn with_peer(folder: &str, scope: Option<&str>) -> Self {
        let peer = Peer::start(&installed_program(folder, "restate-server")).await;
        let cluster = Cluster::start(1, Options::small()).await;
        let uri = serve(Endpoint::builder().bind(Store).build(), "127.0.0.1").await;
        let restate = Server { api: Api::default(), ingress: peer.ingress(), admin: peer.admin() };
        let abide = Server { api: Api::default(), ingress: cluster.ingress(0), admin: cluster.admin(0) };
        for server in [&restate, &abide] {
            server.api.post(&format!("{}/deployments", server.admin), &json!({ "uri": uri })).await.expect_success();
            let what = "all partitions, and objects with a scope";
            eventually(what, async || {
                server.api.query(&server.admin, "select count(*) from state").await?;
                if scope.is_some() {
                    server.api.post_empty(&server.url(scope, "call", "k/count")).await.success()?;
                }
                Ok(())
            })
            .await;
        }
        Self { restate, abide, _processes: (peer, cluster) }
    }
}

/// One of the servers.
pub(crate) struct Server {
    pub(crate) api: Api,
    pub(crate) ingress: String,
    pub(crate) admin: String,
}

impl Server {
    /// `verb` is `call` or `send`, and `target` is `KEY/HANDLER`.
    pub(crate) fn url(&self, scope: Option<&str>, verb: &str, target: &str) -> String {
        let scope = scope.map(|scope| format!("/scope/{scope}")).unwrap_or_default();
        format!("{}/restate{scope}/{verb}/Store/{target}", self.ingress)
    }

    pub(crate) async fn call(&self, scope: Option<&str>, target: &str) -> Value {
        self.api.post_empty(&self.url(scope, "call", target)).await.expect_success()
    }

    /// Returns the id of the invocation.
    pub(crate) async fn send(&self, scope: Option<&str>, target: &str) -> String {
        let sent = self.api.post_empty(&self.url(scope, "send", target)).await.expect_success();
        sent["invocationId"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn set_state(&self, scope: Option<&str>, key: &str, state: Value) -> Answer {
        let body = json!({ "scope": scope, "object_key": key, "new_state": state });
        self.api.post(&format!("{}/services/Store/state", self.admin), &body).await
    }

    pub(crate) async fn rows(&self, query: &str) -> Value {
        self.api.query(&self.admin, query).await.unwrap().into()
    }

    pub(crate) async fn wait_for(&self, query: &str, expected: Value) {
        eventually(query, async || {
            let rows = self.rows(query).await;
            require(rows == expected, rows)
        })
        .await;
    }
}
