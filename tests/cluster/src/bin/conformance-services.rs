//! Rust services for tests with clusters. The services for all SDKs are in `tests/conformance`.
//!
//! Listens on a free port and prints `listening on 127.0.0.1:PORT`.

#![allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use restate_sdk::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

/// The number of attempts for each name. Not in a journal, so that it counts retries.
static ATTEMPTS: Mutex<Option<HashMap<String, u32>>> = Mutex::new(None);

fn count_attempt(name: &str) -> u32 {
    let mut attempts = ATTEMPTS.lock().unwrap_or_else(|broken| broken.into_inner());
    let count = attempts.get_or_insert_default().entry(name.to_owned()).or_default();
    *count += 1;
    *count
}

#[derive(Debug, thiserror::Error)]
#[error("attempt {0} fails on purpose")]
struct OnPurpose(u32);

#[derive(Serialize, Deserialize)]
struct Addition {
    key: String,
    amount: i64,
}

#[derive(Serialize, Deserialize)]
struct SlowAddition {
    amount: i64,
    ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Failing {
    code: u16,
    message: String,
}

#[derive(Serialize, Deserialize)]
struct Retried {
    name: String,
    times: u32,
}

struct RustBasics;

#[service]
impl RustBasics {
    #[handler]
    async fn echo(&self, _ctx: Context<'_>, text: String) -> HandlerResult<String> {
        Ok(text)
    }

    #[handler]
    async fn header(&self, ctx: Context<'_>, name: String) -> HandlerResult<String> {
        Ok(ctx.headers().get(&name).cloned().unwrap_or_default())
    }

    #[handler]
    async fn steps(&self, ctx: Context<'_>, text: String) -> HandlerResult<Json<Vec<String>>> {
        let mut done = Vec::new();
        for step in 1..=3 {
            let text = text.clone();
            let result: String =
                ctx.run(move || async move { Ok(format!("{text}-{step}")) }).name(format!("step-{step}")).await?;
            done.push(result);
        }
        Ok(Json(done))
    }

    #[handler]
    async fn nap(&self, ctx: Context<'_>, ms: u64) -> HandlerResult<String> {
        ctx.sleep(Duration::from_millis(ms)).await?;
        Ok("rested".to_owned())
    }

    #[handler(name = "callStore")]
    async fn call_store(&self, ctx: Context<'_>, addition: Json<Addition>) -> HandlerResult<i64> {
        let Json(Addition { key, amount }) = addition;
        let count = ctx.object_client::<RustStoreClient>(key).add(amount).call().await?;
        Ok(count)
    }

    #[handler(name = "failTerminal")]
    async fn fail_terminal(&self, _ctx: Context<'_>, failing: Json<Failing>) -> HandlerResult<String> {
        Err(TerminalError::new_with_code(failing.0.code, failing.0.message).into())
    }

    #[handler(name = "failThenSucceed")]
    async fn fail_then_succeed(&self, _ctx: Context<'_>, retried: Json<Retried>) -> HandlerResult<u32> {
        let attempt = count_attempt(&retried.0.name);
        if attempt <= retried.0.times {
            return Err(OnPurpose(attempt).into());
        }
        Ok(attempt)
    }
}

struct RustStore;

#[object]
impl RustStore {
    #[handler]
    async fn add(&self, ctx: ObjectContext<'_>, amount: i64) -> HandlerResult<i64> {
        let count = ctx.get::<i64>("count").await?.unwrap_or(0) + amount;
        ctx.set("count", count);
        Ok(count)
    }

    #[handler(name = "slowAdd")]
    async fn slow_add(&self, ctx: ObjectContext<'_>, slow: Json<SlowAddition>) -> HandlerResult<i64> {
        let count = ctx.get::<i64>("count").await?.unwrap_or(0);
        ctx.sleep(Duration::from_millis(slow.0.ms)).await?;
        ctx.set("count", count + slow.0.amount);
        Ok(count + slow.0.amount)
    }

    #[handler]
    async fn count(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<i64> {
        Ok(ctx.get::<i64>("count").await?.unwrap_or(0))
    }

    #[handler]
    async fn put(&self, ctx: ObjectContext<'_>, text: String) -> HandlerResult<()> {
        ctx.set("text", text);
        Ok(())
    }
}

struct RustFlow;

#[workflow]
impl RustFlow {
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>, input: String) -> HandlerResult<String> {
        let value = ctx.promise::<String>("go").await?;

        Ok(format!("{input} {value}"))
    }

    #[handler]
    async fn resolve(&self, ctx: SharedWorkflowContext<'_>, value: String) -> HandlerResult<()> {
        ctx.resolve_promise("go", value);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let port = std::env::var("PORT").unwrap_or_else(|_| "0".to_owned());
    let listener = TcpListener::bind(format!("127.0.0.1:{port}")).await?;
    println!("listening on {}", listener.local_addr()?);
    let endpoint = Endpoint::builder().bind(RustBasics).bind(RustStore).bind(RustFlow).build();
    HttpServer::new(endpoint).serve(listener).await;
    Ok(())
}
