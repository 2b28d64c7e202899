//! A billing application that serves Restate and Abide at once, and counts its effects. Start at [`Billing::start`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use abide_test_cluster::observe::eventually;
use abide_test_cluster::{Answer, Api, Cluster, Options, beside_the_test, installed_program, serve};
use abide_test_differential::peer::Peer;
use http::Method;
use restate_sdk::context::RequestTarget;
use restate_sdk::prelude::*;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::watch;

pub(crate) const SERVICES: [&str; 3] = ["Subscription", "Invoice", "Checkout"];

/// How often each effect has happened.
#[derive(Clone, Default)]
pub(crate) struct Effects(Arc<Mutex<BTreeMap<String, u32>>>);

impl Effects {
    async fn add(&self, name: String) -> HandlerResult<()> {
        *self.0.lock().unwrap().entry(name).or_default() += 1;
        Ok(())
    }

    pub(crate) fn starting_with(&self, prefix: &str) -> BTreeMap<String, u32> {
        let mut all = self.0.lock().unwrap().clone();
        all.retain(|name, _| name.starts_with(prefix));
        all
    }

    #[track_caller]
    pub(crate) fn assert_each_once(&self) {
        let mut repeated = self.starting_with("");
        repeated.retain(|_, times| *times > 1);
        assert!(repeated.is_empty(), "{repeated:?}");
    }
}

/// The second field is [`Billing::meters_open`].
struct Subscription(Effects, watch::Receiver<bool>);

#[object]
impl Subscription {
    /// The input has the period that it bills, so that a lost or a repeated call shows.
    #[handler]
    async fn renew(&self, ctx: ObjectContext<'_>, input: Json<(u64, u64)>) -> HandlerResult<()> {
        let (period, every_ms) = input.into_inner();
        let billed = ctx.get::<u64>("period").await?.unwrap_or(0);
        let name = format!("renewal {} {period}", ctx.key());
        let name = if billed + 1 == period { name } else { format!("wrong state {billed} in {name}") };
        ctx.run(|| self.0.add(name)).await?;
        ctx.set("period", period);
        let next = RequestTarget::object("Subscription", ctx.key(), "renew");
        let next = ctx.request::<_, ()>(next, Json((period + 1, every_ms))).send_after(Duration::from_millis(every_ms));
        ctx.set("next", next.await?.invocation_id().to_owned());
        Ok(())
    }

    /// Waits in its step until the test opens the meters, and only then schedules the next call.
    #[handler]
    async fn meter(&self, ctx: ObjectContext<'_>, period: u64) -> HandlerResult<()> {
        let name = format!("reading {} {period}", ctx.key());
        ctx.run(|| async {
            self.1.clone().wait_for(|is_open| *is_open).await.map(drop)?;
            self.0.add(name).await
        })
        .await?;
        ctx.set("reading", period);
        let next = RequestTarget::object("Subscription", ctx.key(), "meter");
        ctx.request::<_, ()>(next, period + 1).send_after(Duration::from_secs(3)).await?;
        Ok(())
    }

    #[handler]
    async fn next(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<String> {
        Ok(ctx.get::<String>("next").await?.unwrap_or_default())
    }
}

struct Invoice(Effects);

#[workflow]
impl Invoice {
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>) -> HandlerResult<String> {
        ctx.set("status", "sent".to_owned());
        let approver = ctx.promise::<String>("approval").await?;
        let name = format!("payment {}", ctx.key());
        ctx.run(|| self.0.add(name)).await?;
        Ok(approver)
    }

    #[handler]
    async fn approve(&self, ctx: SharedWorkflowContext<'_>, approver: String) -> HandlerResult<()> {
        ctx.resolve_promise("approval", approver);
        Ok(())
    }

    #[handler]
    async fn approver(&self, ctx: SharedWorkflowContext<'_>) -> HandlerResult<Json<Option<String>>> {
        Ok(Json(ctx.peek_promise::<String>("approval").await?))
    }
}

struct Checkout(Effects);

#[service]
impl Checkout {
    #[handler]
    async fn pay(&self, ctx: Context<'_>, order: String) -> HandlerResult<String> {
        let name = format!("charge {}", order.trim_end_matches('.'));
        ctx.run(|| self.0.add(name)).await?;
        if order.starts_with("declined") {
            return Err(TerminalError::new_with_code(402, "the card was declined").into());
        }
        Ok(format!("receipt of {order}"))
    }

    #[handler]
    async fn subscribe(&self, ctx: Context<'_>, customer: String) -> HandlerResult<()> {
        let renew = RequestTarget::object("Subscription", customer, "renew");
        Ok(ctx.request::<_, ()>(renew, Json((1, 3_600_000))).call().await?)
    }
}

/// Both servers. Only Restate has the application at first.
pub(crate) struct Billing {
    pub(crate) restate: Peer,
    pub(crate) abide: Cluster,
    pub(crate) uri: String,
    pub(crate) effects: Effects,
    pub(crate) api: Api,
    /// Lets `Subscription/meter` continue.
    pub(crate) meters_open: watch::Sender<bool>,
}

impl Billing {
    pub(crate) async fn start(nodes: usize, options: Options) -> Self {
        let restate = Peer::start(&installed_program("differential/peer", "restate-server")).await;
        let abide = Cluster::start(nodes, options).await;
        let effects = Effects::default();
        let meters_open = watch::Sender::new(false);
        let subscription = Subscription(effects.clone(), meters_open.subscribe());
        let endpoint = Endpoint::builder().bind(subscription).bind(Invoice(effects.clone()));
        let uri = serve(endpoint.bind(Checkout(effects.clone())).build(), "127.0.0.1").await;
        let api = Api::default();
        api.post(&format!("{}/deployments", restate.admin()), &json!({ "uri": uri })).await.expect_success();
        eventually("all partitions", async || api.query(&restate.admin(), "select count(*) from state").await).await;
        Self { restate, abide, uri, effects, api, meters_open }
    }

    /// With the application in both servers.
    pub(crate) async fn registered(options: Options) -> Self {
        let billing = Self::start(1, options).await;
        billing.abide.register(&billing.uri).await;
        billing
    }

    /// `abide services move`.
    pub(crate) fn mover(&self, services: &[&str]) -> Command {
        let mut command = Command::new(beside_the_test("abide"));
        command.args(["services", "move", "--yes", "--json"]).args(services);
        command.args(["--from", &self.restate.admin(), "--admin", &self.abide.admin(0)]).kill_on_drop(true);
        command
    }

    /// Calls `Checkout/pay` with the order as its idempotency key.
    pub(crate) async fn pay(&self, ingress: &str, order: &str) -> Answer {
        let headers = [("content-type", "application/json"), ("idempotency-key", order.trim_end_matches('.'))];
        let url = format!("{ingress}/Checkout/pay");
        self.api.request(Method::POST, &url, &headers, json!(order).to_string()).await.unwrap()
    }

    pub(crate) async fn subscribe(&self, customer: &str, every: Duration) {
        let url = format!("{}/Subscription/{customer}/renew", self.restate.ingress());
        self.api.post(&url, &json!([1, every.as_millis()])).await.expect_success();
    }

    pub(crate) async fn count(&self, admin: &str, from: &str) -> Value {
        self.api.query(admin, &format!("select count(*) as n from {from}")).await.unwrap()[0]["n"].clone()
    }
}
