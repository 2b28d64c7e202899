//! The handlers whose invocations are in flight in the recorded data. Start at [`Services::start`].
//!
//! Recorded journals are replayed against this code. Add handlers and kinds of [`Wait`], but do not change existing
//! ones.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use restate_sdk::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

/// The stored address of the services. Nodes reach it through [`Services::proxy`], so no stored port has to be free.
pub(crate) const URI: &str = "http://services.invalid";
const SLEEP: Duration = Duration::from_secs(3600);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// When the handlers run. Each step returns this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Era {
    /// Before the upgrade. Some steps hang or fail, so that their invocations stay in flight.
    Before,
    /// After the upgrade. All steps succeed.
    After,
}

/// What `Work/run` waits for between its two steps.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Wait {
    Nothing,
    /// Returns the header `authorization`, which is stored as a secret.
    Header,
    HangingStep,
    FailingStep,
    Sleep,
    Awakeable,
    Signal,
    /// The result of a callee that sleeps.
    Call,
    /// The result of the invocation with this id.
    Attach(String),
    /// Its own cancellation, and then a hanging step.
    Cancellation,
    /// A step that ends the invocation with a failure the first time, and hangs in a repair.
    RefusedStep,
    /// The result of a callee with this job.
    CallOf(Box<Job>),
    /// Sleeps, and returns its code version.
    CodeVersion,
    /// Like `RefusedStep`, but runs a further step before it fails.
    RefundedStep,
    /// The result of a callee with this job, for a second at most.
    TimedCallOf(Box<Job>),
}

/// The input of `Work/run`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) wait: Wait,
}

/// Running services.
pub(crate) struct Services {
    /// The URL of an HTTP proxy that connects every tunnel to the services.
    pub(crate) proxy: String,
    /// Their address without the proxy.
    pub(crate) address: SocketAddr,
    ledger: Ledger,
}

impl Services {
    /// Serves the handlers in this process.
    pub(crate) async fn start(era: Era) -> Services {
        let ledger = Ledger { era, entries: Arc::default() };
        let endpoint = Endpoint::builder()
            .bind(Work(ledger.clone()))
            .bind(Account(ledger.clone()))
            .bind(Order(ledger.clone()))
            .bind(Dice)
            .bind(Lottery)
            .build();
        let (listener, address) = listen().await;
        tokio::spawn(HttpServer::new(endpoint).serve_with_cancel(listener, pending::<()>()));
        let (listener, proxy) = listen().await;
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(tunnel(client, address));
            }
        });
        Services { proxy: format!("http://{proxy}"), address, ledger }
    }

    /// Each execution of a step as `invocation/step`, sorted.
    pub(crate) fn steps(&self) -> Vec<String> {
        let mut steps = self.ledger.entries().steps.clone();
        steps.sort();
        steps
    }

    /// The id of the awakeable that an invocation has created.
    pub(crate) fn awakeable(&self, name: &str) -> String {
        self.ledger.entries().awakeables[name].clone()
    }
}

/// Listens on a free port.
pub(crate) async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a listener has an address");
    (listener, address)
}

async fn tunnel(mut client: TcpStream, services: SocketAddr) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    let mut server = TcpStream::connect(services).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// Records what the handlers do, outside of the cluster.
#[derive(Clone)]
struct Ledger {
    era: Era,
    entries: Arc<Mutex<Entries>>,
}

#[derive(Default)]
struct Entries {
    steps: Vec<String>,
    awakeables: BTreeMap<String, String>,
}

impl Ledger {
    /// The body of a step. Nothing happens unless the SDK awaits it.
    fn step(&self, name: &str, step: &'static str) -> impl Future<Output = HandlerResult<String>> + Send + use<> {
        let ledger = self.clone();
        let entry = format!("{name}/{step}");
        async move {
            let is_repeated = ledger.entries().steps.contains(&entry);
            ledger.entries().steps.push(entry);
            match (ledger.era, step) {
                (Era::After, _) => Ok("after".to_owned()),
                (Era::Before, "refused") if !is_repeated => Err(TerminalError::new("refused").into()),
                (Era::Before, "hanging" | "refused") => pending().await,
                (Era::Before, "failing") => Err(io::Error::other("not yet").into()),
                (Era::Before, _) => Ok("before".to_owned()),
            }
        }
    }

    fn publish(&self, name: &str, awakeable: String) {
        self.entries().awakeables.insert(name.to_owned(), awakeable);
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs a step of the ledger and returns its recorded result.
macro_rules! step {
    ($context:expr, $ledger:expr, $name:expr, $step:expr) => {{
        let body = $ledger.step($name, $step);
        $context.run(move || body).name($step).await?
    }};
}

struct Work(Ledger);

#[service]
impl Work {
    /// Returns the results of the first step, of the wait and of the last step.
    #[handler]
    async fn run(&self, ctx: Context<'_>, job: Json<Job>) -> HandlerResult<String> {
        let Job { name, wait } = job.into_inner();
        let first = step!(ctx, self.0, &name, "first");
        let waited = match wait {
            Wait::Nothing => String::new(),
            Wait::Header => ctx.headers().get("authorization").cloned().unwrap_or_default(),
            Wait::HangingStep => step!(ctx, self.0, &name, "hanging"),
            Wait::FailingStep => step!(ctx, self.0, &name, "failing"),
            Wait::Sleep => ctx.sleep(SLEEP).await.map(|()| "slept".to_owned())?,
            Wait::Awakeable => {
                let (id, value) = ctx.awakeable::<String>();
                self.0.publish(&name, id);
                value.await?
            }
            Wait::Signal => ctx.signal::<String>("signal").await?,
            Wait::Call => {
                let name = "callee".to_owned();
                let wait = Wait::Sleep;
                let work = ctx.service_client::<WorkClient>();
                work.run(Json(Job { name, wait })).call().await?
            }
            Wait::Attach(id) => ctx.invocation_handle(id).attach::<String>().await?,
            Wait::Cancellation => {
                let ended = ctx.awakeable::<String>().1.await;
                step!(ctx, self.0, &name, "hanging");
                ended.unwrap_or_else(|error| error.code().to_string())
            }
            Wait::RefusedStep => step!(ctx, self.0, &name, "refused"),
            Wait::CallOf(job) => ctx.service_client::<WorkClient>().run(Json(*job)).call().await?,
            Wait::CodeVersion => {
                ctx.sleep(SLEEP).await?;
                ctx.headers().get("x-abide-version").cloned().unwrap_or_default()
            }
            Wait::RefundedStep => {
                let body = self.0.step(&name, "refused");
                let outcome = ctx.run(move || body).name("refused").await;
                step!(ctx, self.0, &name, "refund");
                outcome?
            }
            Wait::TimedCallOf(job) => {
                let call = ctx.service_client::<WorkClient>().run(Json(*job)).call();
                restate_sdk::select! {
                    result = call => result?,
                    _ = ctx.sleep(CALL_TIMEOUT) => "timeout".to_owned(),
                }
            }
        };
        let last = step!(ctx, self.0, &name, "last");
        Ok(format!("{first} ({waited}) {last}"))
    }

    #[handler]
    async fn fail(&self, ctx: Context<'_>) -> HandlerResult<()> {
        let first = step!(ctx, self.0, "failed", "first");
        Err(TerminalError::new_with_code(418, first).into())
    }

    #[handler]
    async fn signal(&self, ctx: Context<'_>, id: String) -> HandlerResult<()> {
        let signal = ctx.invocation_handle(id).signal("signal");
        signal.resolve("signalled".to_owned());
        Ok(())
    }
}

struct Account(Ledger);

#[object]
impl Account {
    /// Appends a word to the state, and returns the state.
    #[handler]
    async fn append(&self, ctx: ObjectContext<'_>, word: String) -> HandlerResult<String> {
        let words = ctx.get::<String>("words").await?.unwrap_or_default() + &word;
        ctx.set("words", words.clone());
        Ok(words)
    }

    /// Holds the key until an awakeable is resolved.
    #[handler]
    async fn hold(&self, ctx: ObjectContext<'_>) -> HandlerResult<String> {
        let first = step!(ctx, self.0, "holder", "first");
        ctx.set("words", first);
        let (id, value) = ctx.awakeable::<String>();
        self.0.publish("holder", id);
        Ok(value.await?)
    }

    /// Sends three words to another key.
    #[handler]
    async fn tell(&self, ctx: ObjectContext<'_>, key: String) -> HandlerResult<()> {
        for word in ["1", "2", "3"] {
            let account = ctx.object_client::<AccountClient>(key.clone());
            account.append(word.to_owned()).send();
        }
        Ok(())
    }

    #[handler]
    async fn get(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<String> {
        Ok(ctx.get::<String>("words").await?.unwrap_or_default())
    }
}

/// Records the seed of `ctx.rand` and waits for a signal. Returns whether the last attempt has the same seed.
macro_rules! draw {
    ($context:expr) => {{
        let seed = $context.random_seed();
        let recorded = $context.run(move || async move { Ok(seed) }).await?;
        $context.signal::<String>("signal").await?;
        Ok(recorded == seed)
    }};
}

struct Dice;

#[service]
impl Dice {
    #[handler]
    async fn run(&self, ctx: Context<'_>) -> HandlerResult<bool> {
        draw!(ctx)
    }
}

struct Lottery;

#[workflow]
impl Lottery {
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>) -> HandlerResult<bool> {
        draw!(ctx)
    }
}

struct Order(Ledger);

#[workflow]
impl Order {
    /// Waits for the promises `paid` and `shipped`.
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>) -> HandlerResult<String> {
        let first = step!(ctx, self.0, ctx.key(), "first");
        ctx.set("first", first);
        let paid = ctx.promise::<String>("paid").await?;
        let shipped = ctx.promise::<String>("shipped").await?;
        let first = ctx.get::<String>("first").await?.unwrap_or_default();
        let last = step!(ctx, self.0, ctx.key(), "last");
        Ok(format!("{first} ({paid} {shipped}) {last}"))
    }

    /// Resolves a promise with its name.
    #[handler]
    async fn resolve(&self, ctx: SharedWorkflowContext<'_>, name: String) -> HandlerResult<()> {
        ctx.resolve_promise(&name, name.clone());
        Ok(())
    }
}
