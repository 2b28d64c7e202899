//! The services for `abide-load`, written with the official Rust SDK.

#![allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Parser;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng as _};
use restate_sdk::prelude::*;

/// Serves the handlers for benchmarks.
#[derive(Parser)]
struct Arguments {
    /// Address to listen on. Port 0 selects a free one.
    #[arg(long, default_value = "127.0.0.1:9180")]
    listen: SocketAddr,
}

/// The duration of each step of `slow_steps`.
const SLOW_STEP: Duration = Duration::from_millis(10);
/// The number of bytes that `edit` replaces.
const EDIT_BYTES: usize = 100;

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
    async fn slow_steps(&self, ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
        let mut sum = 0;
        for step in 1..=3 {
            let work = move || async move {
                tokio::time::sleep(SLOW_STEP).await;
                Ok(number + step)
            };
            sum += ctx.run(work).await?;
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
            sum += ctx.run(move || async move { Ok(random_text(&mut rand::rng(), bytes as usize)) }).await?.len();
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
        ctx.sleep(at.duration_since(SystemTime::now()).unwrap_or_default()).await?;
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
    if IS_RECOVERED.load(Ordering::Relaxed) {
        Ok(FINISHED.fetch_add(1, Ordering::Relaxed))
    } else {
        Err(std::io::Error::other("the database is down").into())
    }
}

/// Text that LZ4 cannot compress, and that JSON need not escape.
fn random_text(random: &mut impl RngExt, bytes: usize) -> String {
    const SYMBOLS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+-";
    let mut text = vec![0; bytes];
    random.fill_bytes(&mut text);
    for byte in &mut text {
        *byte = SYMBOLS[usize::from(*byte % 64)];
    }
    String::from_utf8(text).unwrap_or_default()
}

struct BenchWorkflow;

#[workflow]
impl BenchWorkflow {
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>, number: u64) -> HandlerResult<u64> {
        let mut sum = 0;
        for step in 1..=3 {
            sum += ctx.run(move || async move { Ok(number + step) }).await?;
        }
        Ok(sum)
    }
}

struct BenchOrder;

#[workflow]
impl BenchOrder {
    /// Stores a text of this size, and records three steps.
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>, bytes: u32) -> HandlerResult<u64> {
        let mut random = StdRng::seed_from_u64(ctx.random_seed());
        ctx.set("order", random_text(&mut random, bytes as usize));
        let mut sum = 0;
        for step in 1..=3 {
            sum += ctx.run(move || async move { Ok(u64::from(bytes) + step) }).await?;
        }
        Ok(sum)
    }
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

struct BenchDocument;

#[object]
impl BenchDocument {
    /// Replaces a random part of a text of this size, and returns the text. The first call creates it.
    #[handler]
    async fn edit(&self, ctx: ObjectContext<'_>, bytes: u32) -> HandlerResult<String> {
        let mut random = StdRng::seed_from_u64(ctx.random_seed());
        let stored = ctx.get::<String>("text").await?;
        let mut text = stored.unwrap_or_else(|| random_text(&mut random, bytes as usize));
        let changed = EDIT_BYTES.min(text.len());
        let start = random.random_range(0..=text.len() - changed);
        text.replace_range(start..start + changed, &random_text(&mut random, changed));
        ctx.set("text", text.clone());
        Ok(text)
    }
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let arguments = Arguments::parse();
    let endpoint = Endpoint::builder()
        .bind(Bench)
        .bind(BenchWorkflow)
        .bind(BenchOrder)
        .bind(BenchCounter)
        .bind(BenchDocument)
        .build();
    let listener = tokio::net::TcpListener::bind(arguments.listen).await?;
    eprintln!("listening at http://{}", listener.local_addr()?);
    HttpServer::new(endpoint).serve(listener).await;
    Ok(())
}
