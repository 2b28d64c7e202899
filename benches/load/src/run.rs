//! Sends the calls and measures them. Start at [`run`].

use std::error::Error;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use http::HeaderValue;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::client::Server;
use crate::process::{self, Usage};
use crate::workload::{Parameters, Workload};

/// The maximum number of concurrent calls in an open loop. The latency of further calls includes their wait.
const OPEN_IN_FLIGHT_MAX: usize = 10_000;
/// The length of the periods in [`Outcome::completed`].
pub const PERIOD: Duration = Duration::from_secs(10);

/// How long a caller of a closed loop waits after a refusal.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_millis(200);

/// The parameters of a run.
pub struct Load {
    /// Base URLs of the ingresses.
    pub urls: Vec<String>,
    /// The kind of call.
    pub workload: Workload,
    /// What it sends.
    pub parameters: Parameters,
    /// Closed loop: the number of successful calls after which it ends.
    pub count: Option<u64>,
    /// Closed loop: the number of concurrent calls.
    pub in_flight: Option<usize>,
    /// Open loop: the number of calls per second.
    pub rate: Option<f64>,
    /// The calls of an open loop that start at the same time.
    pub burst: NonZeroU64,
    /// The time before the measurement.
    pub warmup: Duration,
    /// The duration of the measurement.
    pub duration: Duration,
    /// The timeout of a call.
    pub deadline: Duration,
    /// Open loop: the most clients at a time, if they just leave at that timeout.
    pub impatient: Option<usize>,
    /// The server processes to measure.
    pub pids: Vec<u32>,
    /// The certificate of the authority of servers with TLS.
    pub authority: Option<PathBuf>,
    /// The token of all calls.
    pub token: Option<String>,
}

/// The result of a run.
pub struct Outcome {
    /// Latencies of successful calls in microseconds.
    pub latencies: Histogram<u64>,
    /// Those of calls that were refused with 429 or 503 and `Retry-After`.
    pub refusals: Histogram<u64>,
    /// The number of successful calls that ended in each [`PERIOD`] of the measurement.
    pub completed: Vec<u64>,
    /// The number of calls whose impatient clients have left.
    pub left: u64,
    /// The number of all successful calls, including those of the warm-up.
    pub succeeded: u64,
    /// The number of calls that failed or had a wrong result, including those of the warm-up.
    pub errors: u64,
    /// The time of the measurement.
    pub counted: Duration,
    /// The usage of the servers at the start of the measurement.
    pub before: Usage,
    /// The usage of the servers at the end of the measurement.
    pub after: Usage,
}

struct Shared {
    servers: Vec<Server>,
    /// The line of that header, or nothing.
    authorization: String,
    workload: Workload,
    parameters: Parameters,
    /// The number of calls that still have to succeed.
    left: AtomicU64,
    deadline: Duration,
    impatient: Option<usize>,
    count_from: Instant,
    stop_at: Instant,
    next_server: AtomicUsize,
    results: Mutex<Results>,
}

struct Results {
    latencies: Histogram<u64>,
    refusals: Histogram<u64>,
    completed: Vec<u64>,
    left: u64,
    succeeded: u64,
    errors: u64,
    first_error: Option<String>,
}

/// How a call has ended without a failure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Done,
    Refused,
    Left,
}

/// Runs a load.
pub async fn run(load: &Load) -> Result<Outcome, Box<dyn Error>> {
    let authorization = match &load.token {
        Some(token) if HeaderValue::from_str(token).is_err() => {
            return Err("the token contains control characters".into());
        }
        Some(token) => format!("authorization: Bearer {token}\r\n"),
        None => String::new(),
    };
    let servers = load.urls.iter().map(|url| Server::new(url, load.authority.as_deref()));
    let count_from = Instant::now() + load.warmup;
    let shared = Arc::new(Shared {
        servers: servers.collect::<Result<_, _>>()?,
        authorization,
        workload: load.workload,
        parameters: load.parameters,
        left: AtomicU64::new(load.count.unwrap_or(u64::MAX)),
        deadline: load.deadline,
        impatient: load.impatient,
        count_from,
        stop_at: count_from + load.duration,
        next_server: AtomicUsize::new(0),
        results: Mutex::new(Results {
            latencies: Histogram::new_with_bounds(1, 600_000_000, 3)?,
            refusals: Histogram::new_with_bounds(1, 600_000_000, 3)?,
            completed: Vec::new(),
            left: 0,
            succeeded: 0,
            errors: 0,
            first_error: None,
        }),
    });
    let usage_at = |at: Instant| {
        let pids = load.pids.clone();
        tokio::spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            process::usage(&pids)
        })
    };
    let before = usage_at(count_from);
    let after = usage_at(shared.stop_at);
    match load.rate {
        Some(rate) => open_loop(&shared, rate, load.burst).await,
        None => closed_loop(&shared, load.in_flight.unwrap_or(1)).await,
    }
    let (counted, after) = match load.count {
        Some(_) => (count_from.elapsed(), process::usage(&load.pids)),
        None => (load.duration, after.await.unwrap_or_default()),
    };
    let before = before.await.unwrap_or_default();
    let results = shared.results.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(error) = &results.first_error {
        eprintln!("first of {} errors: {error}", results.errors);
    }
    Ok(Outcome {
        latencies: results.latencies.clone(),
        refusals: results.refusals.clone(),
        completed: results.completed.clone(),
        left: results.left,
        succeeded: results.succeeded,
        errors: results.errors,
        counted,
        before,
        after,
    })
}

async fn closed_loop(shared: &Arc<Shared>, in_flight: usize) {
    let mut callers = JoinSet::new();
    for _ in 0..in_flight {
        let shared = Arc::clone(shared);
        callers.spawn(async move {
            let take = |left: u64| left.checked_sub(1);
            while Instant::now() < shared.stop_at
                && shared.left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
            {
                if shared.call_and_count(Instant::now()).await == Some(Answer::Refused) {
                    shared.left.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(PAUSE_AFTER_REFUSAL).await;
                }
            }
        });
    }
    while callers.join_next().await.is_some() {}
}

async fn open_loop(shared: &Arc<Shared>, rate: f64, burst: NonZeroU64) {
    let permits = Arc::new(Semaphore::new(OPEN_IN_FLIGHT_MAX));
    let mut calls = JoinSet::new();
    let start = Instant::now();
    for number in 0u64.. {
        let first_of_burst = number - number % burst;
        let due = start + Duration::from_secs_f64(first_of_burst as f64 / rate);
        if due >= shared.stop_at {
            break;
        }
        tokio::time::sleep_until(due.into()).await;
        while calls.try_join_next().is_some() {}
        if shared.impatient.is_some_and(|max| max <= calls.len()) {
            continue;
        }
        let shared = Arc::clone(shared);
        let permits = Arc::clone(&permits);
        calls.spawn(async move {
            let _permit = match shared.impatient {
                Some(_) => None,
                None => permits.acquire().await.ok(),
            };
            shared.call_and_count(due).await;
        });
    }
    while calls.join_next().await.is_some() {}
}

impl Shared {
    async fn call_and_count(&self, due: Instant) -> Option<Answer> {
        let outcome = match tokio::time::timeout(self.deadline, self.call()).await {
            Ok(outcome) => outcome,
            Err(_) if self.impatient.is_some() => Ok(Answer::Left),
            Err(_) => Err("timed out".to_owned()),
        };
        let answer = outcome.as_ref().ok().copied();
        let now = Instant::now();
        let micros = u64::try_from(due.elapsed().as_micros()).unwrap_or(u64::MAX);
        let mut results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        if answer == Some(Answer::Done) {
            results.succeeded += 1;
            if (self.count_from..self.stop_at).contains(&now) {
                let period = ((now - self.count_from).as_secs() / PERIOD.as_secs()) as usize;
                results.completed.resize(period + 1, 0);
                results.completed[period] += 1;
            }
        }
        match outcome {
            Ok(_) if now < self.count_from => {}
            Ok(Answer::Left) => results.left += 1,
            Ok(Answer::Done) => results.latencies.saturating_record(micros.max(1)),
            Ok(Answer::Refused) => results.refusals.saturating_record(micros.max(1)),
            Err(error) => {
                results.errors += 1;
                results.first_error.get_or_insert(error);
            }
        }
        answer
    }

    async fn call(&self) -> Result<Answer, String> {
        let call = self.workload.call(&mut rand::rng(), self.parameters);
        let turn = self.next_server.fetch_add(1, Ordering::Relaxed);
        let server = &self.servers[turn % self.servers.len()];
        let mut headers = self.authorization.clone();
        if self.parameters.idempotent {
            headers += &format!("idempotency-key: {}\r\n", rand::random::<u64>());
        }
        let response = server.post(&call.path, &headers, &call.body).await;
        let response = response.map_err(|error| format!("{}: {error}", server.address))?;
        match response.status {
            200 | 202 if call.expected.matches(&response.body) => Ok(Answer::Done),
            429 | 503 if response.can_retry => Ok(Answer::Refused),
            status => {
                let address = &server.address;
                let expected = call.expected;
                let body = String::from_utf8_lossy(&response.body);
                Err(format!("{address}: expected {expected:?}, received {status}: {body:.500}"))
            }
        }
    }
}
