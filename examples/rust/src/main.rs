//! Three small services written with the official Rust SDK: a plain service, a virtual object and a workflow.
//!
//! ```console
//! $ cargo run --bin abide-example
//! $ abide services register http://localhost:9080
//! $ abide call Greeter/greet '"Ada"'
//! ```

#![allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]

mod serve;

use std::fs::OpenOptions;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use restate_sdk::prelude::*;

/// Serves the sample services.
#[derive(Parser)]
struct Arguments {
    /// Address to listen on. An IP address in the variable HOST replaces that of the default.
    #[arg(long, default_value_t = SocketAddr::new(serve::host(), 9080))]
    listen: SocketAddr,
    /// File to which each executed step appends a line.
    #[arg(long)]
    ledger: Option<PathBuf>,
    /// Milliseconds to wait after each step of an order.
    #[arg(long, default_value_t = 2000)]
    pause_ms: u64,
}

/// A service: its handlers have no key and run concurrently.
struct Greeter {
    ledger: Option<PathBuf>,
    pause: Duration,
}

#[service]
impl Greeter {
    #[handler]
    async fn greet(&self, _ctx: Context<'_>, name: String) -> HandlerResult<String> {
        Ok(format!("Hello {name}!"))
    }

    /// Runs three steps with a pause after each. If a process is killed in between, completed steps do not run again,
    /// because their results are in the journal.
    #[handler]
    async fn steps(&self, ctx: Context<'_>, order: String) -> HandlerResult<String> {
        let mut done = Vec::new();
        for step in ["reserve", "charge", "ship"] {
            let ledger = self.ledger.clone();
            let order = order.clone();
            let receipt = ctx.run(move || async move { Ok(perform(step, &order, ledger)?) }).name(step).await?;
            done.push(receipt);
            ctx.sleep(self.pause).await?;
        }
        Ok(format!("{order}: {}", done.join(", ")))
    }
}

/// Stands for a side effect that must not happen twice.
fn perform(step: &str, order: &str, ledger: Option<PathBuf>) -> std::io::Result<String> {
    println!("{step} {order}");
    if let Some(path) = ledger {
        let mut file = OpenOptions::new().create(true).append(true).open(path)?;
        writeln!(file, "{order} {step}")?;
    }
    Ok(format!("{step} done"))
}

/// A virtual object: each key has its own state and one writer at a time.
struct Counter;

#[object]
impl Counter {
    #[handler]
    async fn add(&self, ctx: ObjectContext<'_>, amount: i64) -> HandlerResult<i64> {
        let before = ctx.get::<i64>("count").await?.unwrap_or(0);
        // A terminal error ends the invocation. After a panic, it would be retried and keep the key locked.
        let count = before.checked_add(amount).ok_or(TerminalError::new_with_code(400, "the count would overflow"))?;
        ctx.set("count", count);
        Ok(count)
    }

    /// A shared handler reads the state while other handlers run for the same key.
    #[handler]
    async fn get(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<i64> {
        Ok(ctx.get::<i64>("count").await?.unwrap_or(0))
    }
}

/// A workflow: `run` runs once for each key. Other handlers can interact with it.
struct Signup;

#[workflow]
impl Signup {
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>, email: String) -> HandlerResult<String> {
        let recipient = email.clone();
        ctx.run(|| async move {
            println!("sending a link to {recipient}");
            Ok(())
        })
        .name("send link")
        .await?;
        let by = ctx.promise::<String>("confirmed").await?;
        Ok(format!("{email} signed up, confirmed by {by}"))
    }

    #[handler]
    async fn confirm(&self, ctx: SharedWorkflowContext<'_>, by: String) -> HandlerResult<()> {
        ctx.resolve_promise("confirmed", by);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    tracing_subscriber::fmt::init();
    let arguments = Arguments::parse();
    let greeter = Greeter { ledger: arguments.ledger, pause: Duration::from_millis(arguments.pause_ms) };
    let endpoint = Endpoint::builder().bind(greeter).bind(Counter).bind(Signup).build();
    println!("serving at {}", arguments.listen);
    serve::serve(endpoint, arguments.listen).await
}
