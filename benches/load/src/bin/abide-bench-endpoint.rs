//! The services for `abide-load`, written with the official Rust SDK.

#![allow(
    missing_docs,
    reason = "the SDK's macros generate methods without documentation"
)]

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Parser;
use rand::RngCore as _;
use restate_sdk::prelude::*;

/// Serves the handlers for benchmarks.
#[derive(Parser)]
struct Arguments {
    /// Address to listen on.
    #[arg(long, default_value = "127.0.0.1:9180")]
    listen: SocketAddr,
}

/// Whether `flaky` and `pass` succeed.
static IS_RECOVERED: AtomicBool = AtomicBool::new(false);
/// The number of invocations of a backlog that have ended.
static FINISHED: AtomicU64 = AtomicU64::new(0);

struct Bench;

#[service]
impl Bench {
    #[handler]
    async fn echo(&self, _ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
        Ok(number)
    }

    #[handler]
    async fn steps(&self, ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
        let mut sum = 0;
        for step in 1..=3 {
            sum += ctx.run(move || async move { Ok(number + step) }).await?;
        }
        Ok(sum)
    }

    #[handler]
    async fn fanout(&self, ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
        let client = ctx.service_client::<BenchClient>();
        let mut answers = DurableFuturesUnordered::new();
        for call in 0..10 {
            answers.push(client.echo(number + call).call());
        }
        let mut sum = 0;
        while let Some((_, answer)) = answers.next().await? {
            sum += answer?;
        }
        Ok(sum)
    }

    #[handler]
    async fn sleep(&self, ctx: Context<'_>, ms: u64) -> HandlerResult<u64> {
        ctx.sleep(Duration::from_millis(ms)).await?;
        Ok(ms)
    }

    /// Records three results of this size.
    #[handler]
    async fn results(&self, ctx: Context<'_>, bytes: u32) -> HandlerResult<u64> {
        let mut sum = 0;
        for _ in 0..3 {
            sum += ctx
                .run(move || async move { Ok(random_text(bytes as usize)) })
                .await?
                .len();
        }
        Ok(sum as u64)
    }

    #[handler]
    async fn flaky(&self, _ctx: Context<'_>, _number: u64) -> HandlerResult<u64> {
        finish_if_recovered()
    }

    /// Sleeps until a time in milliseconds since the epoch.
    #[handler]
    async fn wake(&self, ctx: Context<'_>, at: u64) -> HandlerResult<u64> {
        let at = UNIX_EPOCH + Duration::from_millis(at);
        ctx.sleep(at.duration_since(SystemTime::now()).unwrap_or_default())
            .await?;
        Ok(FINISHED.fetch_add(1, Ordering::Relaxed))
    }

    #[handler]
    async fn finish(&self, _ctx: Context<'_>, _number: u64) -> HandlerResult<u64> {
        Ok(FINISHED.fetch_add(1, Ordering::Relaxed))
    }

    #[handler]
    async fn finished(&self, _ctx: Context<'_>, _number: u64) -> HandlerResult<u64> {
        Ok(FINISHED.load(Ordering::Relaxed))
    }

    #[handler]
    async fn recover(&self, _ctx: Context<'_>, is_recovered: bool) -> HandlerResult<bool> {
        Ok(IS_RECOVERED.swap(is_recovered, Ordering::Relaxed))
    }
}

fn finish_if_recovered() -> HandlerResult<u64> {
    match IS_RECOVERED.load(Ordering::Relaxed) {
        true => Ok(FINISHED.fetch_add(1, Ordering::Relaxed)),
        false => Err(std::io::Error::other("the database is down").into()),
    }
}

/// Text that LZ4 cannot compress, and that JSON need not escape.
fn random_text(bytes: usize) -> String {
    const SYMBOLS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+-";
    let mut text = vec![0; bytes];
    rand::rng().fill_bytes(&mut text);
    for byte in &mut text {
        *byte = SYMBOLS[usize::from(*byte % 64)];
    }
    String::from_utf8(text).unwrap_or_default()
}

struct BenchCounter;

#[object]
impl BenchCounter {
    #[handler]
    async fn add(&self, ctx: ObjectContext<'_>, amount: u64) -> HandlerResult<u64> {
        let count = ctx.get::<u64>("count").await?.unwrap_or(0) + amount;
        ctx.set("count", count);
        Ok(count)
    }

    #[handler]
    async fn pass(&self, _ctx: ObjectContext<'_>, _number: u64) -> HandlerResult<u64> {
        finish_if_recovered()
    }
}

#[tokio::main]
async fn main() {
    let arguments = Arguments::parse();
    let endpoint = Endpoint::builder().bind(Bench).bind(BenchCounter).build();
    HttpServer::new(endpoint)
        .listen_and_serve(arguments.listen)
        .await;
}
