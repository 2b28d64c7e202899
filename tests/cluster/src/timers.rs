//! Steady load of delayed calls and sleeps, and the audit of when they fired.
//!
//! The handler runs in this process, so one monotonic clock measures everything. Start at [`Timers::start`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http::Method;
use restate_sdk::prelude::*;
use tokio::task::JoinSet;

use crate::api::Api;
use crate::cluster::Cluster;
use crate::observe::{eventually, require};

/// The default of `networking.max-clock-offset`. A timer may be early by so much.
const CLOCK_BOUND: Duration = Duration::from_millis(500);
/// The delay of each call, and the length of the sleep in its handler.
const WAIT: Duration = Duration::from_secs(4);
/// The pause of a client between two calls.
const PAUSE: Duration = Duration::from_millis(500);

/// What has happened to one delayed call. Each time is the first of its kind.
#[derive(Debug, Clone, Copy)]
struct Timer {
    sent: Instant,
    started: Option<Instant>,
    woke: Option<Instant>,
    /// The invocations of its object that took effect.
    invocations: u64,
}

#[derive(Default)]
struct Shared {
    timers: Mutex<BTreeMap<String, Timer>>,
    stop: AtomicBool,
}

impl Shared {
    fn timers(&self) -> MutexGuard<'_, BTreeMap<String, Timer>> {
        self.timers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, key: &str, change: impl FnOnce(&mut Timer)) {
        change(self.timers().get_mut(key).expect("the timer was sent"));
    }
}

struct DrillTimer(Arc<Shared>);

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod services {
    use super::*;

    #[object]
    impl DrillTimer {
        #[handler]
        async fn fire(&self, ctx: ObjectContext<'_>) -> HandlerResult<()> {
            self.0.update(ctx.key(), |timer| {
                timer.started.get_or_insert_with(Instant::now);
            });
            let invocations = ctx.get::<u64>("invocations").await?.unwrap_or(0) + 1;
            ctx.set("invocations", invocations);
            ctx.sleep(WAIT).await?;
            self.0.update(ctx.key(), |timer| {
                timer.woke.get_or_insert_with(Instant::now);
                timer.invocations = timer.invocations.max(invocations);
            });
            Ok(())
        }
    }
}

/// A client at each node that sends delayed calls.
pub struct Timers {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

impl Timers {
    /// Registers the handler and starts the clients.
    pub async fn start(cluster: &Cluster) -> Timers {
        let shared = Arc::new(Shared::default());
        let endpoint = Endpoint::builder().bind(DrillTimer(Arc::clone(&shared)));
        cluster.register_endpoint(endpoint.build()).await;
        let mut clients = JoinSet::new();
        for node in 0..cluster.len() {
            clients.spawn(client(Arc::clone(&shared), node, cluster.ingress(node)));
        }
        Timers { shared, clients }
    }

    /// Stops the clients and waits for all timers. Panics if one is lost, was early or fired twice.
    pub async fn stop_and_audit(self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        eventually("all timers have fired", async || {
            let timers = self.shared.timers();
            let open = timers.iter().find(|(_, timer)| timer.woke.is_none());
            require(open.is_none(), open)
        })
        .await;
        drop(self.clients);
        let timers = self.shared.timers();
        assert!(!timers.is_empty(), "no timer was sent");
        let mut longest = Duration::ZERO;
        for (key, timer) in timers.iter() {
            let (started, woke) = timer.started.zip(timer.woke).expect("it has fired");
            for (kind, waited) in [("delay", started - timer.sent), ("sleep", woke - started)] {
                assert!(waited + CLOCK_BOUND >= WAIT, "{key}: the {kind} of {WAIT:?} ended after {waited:?}");
                longest = longest.max(waited);
            }
            assert_eq!(timer.invocations, 1, "{key} fired more than once");
        }
        let late = longest.saturating_sub(WAIT);
        println!("audited {} timers; the latest was {late:.1?} late", timers.len() * 2);
    }
}

async fn client(shared: Arc<Shared>, node: usize, ingress: String) {
    let api = Api::new(Duration::from_secs(10));
    for serial in 0u64.. {
        let key = format!("timer-{node}-{serial}");
        {
            // Under the lock, so that the audit misses no timer.
            let mut timers = shared.timers();
            if shared.stop.load(Ordering::SeqCst) {
                return;
            }
            let timer = Timer { sent: Instant::now(), started: None, woke: None, invocations: 0 };
            timers.insert(key.clone(), timer);
        }
        let delay = WAIT.as_secs();
        let url = format!("{ingress}/DrillTimer/{key}/fire/send?delay={delay}s");
        let headers = [("idempotency-key", key.as_str())];
        loop {
            let answer = api.request(Method::POST, &url, &headers, "").await;
            tokio::time::sleep(PAUSE).await;
            if answer.is_ok_and(|answer| answer.status.is_success()) {
                break;
            }
        }
    }
}
