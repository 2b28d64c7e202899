//! Clients for rolling restarts, during which no request may fail.
//!
//! A client uses one ingress and, like a load balancer, moves to the next one only if the connection is refused. Any other
//! error is a failed request, even at a node that is about to stop. The audit then checks that each counter returned 1, 2,
//! 3 and so on, each once; that every one-way call ran once; and that a repeated request returns the same result. Start at
//! [`Users`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::Value;
use tokio::sync::RwLock;
use tokio::task::JoinHandle;

use crate::api::Api;

/// The number of objects for each kind of operation.
const OBJECTS: u64 = 16;
/// Requests that the audit repeats concurrently. There are thousands.
const REPEATED_AT_A_TIME: usize = 16;
/// The timeout of a request, longer than any change of leader.
const DEADLINE: Duration = Duration::from_secs(30);
/// How long one-way calls may take after the last restart.
const COMPLETED_WITHIN: Duration = Duration::from_secs(120);

/// A kind of operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Calls an object.
    Call,
    /// Calls a handler that sleeps and then calls an object.
    Nap,
    /// Sends a one-way call to an object, then attaches to the invocation.
    SendAndAttach,
    /// Sends a delayed one-way call to an object.
    Delayed,
}

const KINDS: [Kind; 4] = [Kind::Call, Kind::Nap, Kind::SendAndAttach, Kind::Delayed];

impl Kind {
    /// The key of an object for this kind of operation.
    fn object(self, number: u64) -> String {
        let name = match self {
            Kind::Call => "call",
            Kind::Nap => "nap",
            Kind::SendAndAttach => "send",
            Kind::Delayed => "delayed",
        };
        format!("{name}{}", number % OBJECTS)
    }

    fn path(self, object: &str) -> String {
        match self {
            Kind::Call => format!("DrillCounter/{object}/add"),
            Kind::Nap => format!("DrillNapper/{object}/nap"),
            Kind::SendAndAttach => format!("DrillCounter/{object}/add/send"),
            Kind::Delayed => format!("DrillCounter/{object}/add/send?delay=1s"),
        }
    }
}

/// A successful operation.
struct Completed {
    kind: Kind,
    object: String,
    operation: String,
    /// The returned number. `None` for a delayed call, which returns no result.
    number: Option<u64>,
}

struct Shared {
    ingresses: Vec<String>,
    /// Locked during each request.
    api: RwLock<Api>,
    stop: AtomicBool,
    done: AtomicU64,
    completed: Mutex<Vec<Completed>>,
    failures: Mutex<Vec<String>>,
    slowest: Mutex<Duration>,
}

/// Clients at every ingress.
pub struct Users {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

impl Users {
    /// Starts `per_ingress` clients at each ingress.
    pub fn start(ingresses: Vec<String>, per_ingress: usize) -> Users {
        Users::start_with(Api::new(DEADLINE), ingresses, per_ingress)
    }

    /// Like [`Users::start`], with another client.
    pub fn start_with(api: Api, ingresses: Vec<String>, per_ingress: usize) -> Users {
        let shared = Arc::new(Shared {
            ingresses,
            api: RwLock::new(api),
            stop: AtomicBool::new(false),
            done: AtomicU64::new(0),
            completed: Mutex::default(),
            failures: Mutex::default(),
            slowest: Mutex::default(),
        });
        let tasks = (0..shared.ingresses.len() * per_ingress)
            .map(|number| tokio::spawn(user(Arc::clone(&shared), number)))
            .collect();
        Users { shared, tasks }
    }

    /// Replaces the HTTP client. Waits for the requests of the former one.
    pub async fn use_client(&self, api: Api) {
        *self.shared.api.write().await = api;
    }

    /// Sends no requests until `work` has ended.
    pub async fn pause_during(&self, work: impl Future<Output = ()>) {
        let _paused = self.shared.api.write().await;
        work.await;
    }

    /// Waits until another 100 operations have succeeded.
    pub async fn wait_for_progress(&self, when: &str) {
        let goal = self.shared.done.load(Ordering::SeqCst) + 100;
        let deadline = Instant::now() + COMPLETED_WITHIN;
        while self.shared.done.load(Ordering::SeqCst) < goal {
            assert!(Instant::now() < deadline, "{when}: no progress");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The number of successful operations.
    pub fn done(&self) -> u64 {
        self.shared.done.load(Ordering::SeqCst)
    }

    /// The longest request since the last call of this function.
    pub fn take_slowest(&self) -> Duration {
        std::mem::take(&mut *lock(&self.shared.slowest))
    }

    /// The errors of failed requests.
    pub fn failures(&self) -> Vec<String> {
        lock(&self.shared.failures).clone()
    }

    /// Stops the clients and audits their responses. Panics if one is wrong or a request failed.
    pub async fn stop_and_audit(mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        for task in self.tasks.drain(..) {
            task.await.expect("a client does not panic");
        }
        let failures = self.failures();
        assert!(
            failures.is_empty(),
            "{} requests failed:\n{}",
            failures.len(),
            failures.join("\n")
        );
        let completed = std::mem::take(&mut *lock(&self.shared.completed));
        let mut numbers: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        let mut accepted: BTreeMap<&str, u64> = BTreeMap::new();
        for completed in &completed {
            match completed.number {
                Some(number) => numbers.entry(&completed.object).or_default().push(number),
                None => *accepted.entry(&completed.object).or_default() += 1,
            }
        }
        for (object, mut numbers) in numbers {
            numbers.sort_unstable();
            let expected: Vec<u64> = (1..=numbers.len() as u64).collect();
            assert_eq!(
                numbers, expected,
                "{object}: a call was lost or applied twice"
            );
            self.expect_total(object, numbers.len() as u64).await;
        }
        for (object, count) in accepted {
            self.expect_total(object, count).await;
        }
        let shared = &*self.shared;
        let calls = completed.iter().filter(|one| one.kind == Kind::Call);
        stream::iter(calls)
            .for_each_concurrent(REPEATED_AT_A_TIME, |call| async move {
                let path = call.kind.path(&call.object);
                let again = request(shared, 0, &path, &call.operation).await;
                let again = again.expect("repeat a finished request");
                assert_eq!(again.as_u64(), call.number, "{}", call.operation);
            })
            .await;
        println!("audited {} operations", completed.len());
    }

    /// Waits until a counter reaches `count`. Panics if it exceeds it.
    async fn expect_total(&self, object: &str, count: u64) {
        let url = format!("{}/DrillCounter/{object}/get", self.shared.ingresses[0]);
        let deadline = Instant::now() + COMPLETED_WITHIN;
        loop {
            let api = self.shared.api.read().await;
            let answer = api.post_empty(&url).await.expect_success();
            let total = answer.as_u64().expect("a counter answers with a number");
            assert!(total <= count, "{object}: counted {total} of {count} calls");
            if total == count {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "{object}: counted {total} of {count} calls"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn user(shared: Arc<Shared>, number: usize) {
    let mut serial = 0;
    while !shared.stop.load(Ordering::SeqCst) {
        serial += 1;
        let kind = KINDS[serial as usize % KINDS.len()];
        let object = kind.object(serial * 31 + number as u64 * 17);
        let operation = format!("user-{number}-{serial}");
        match operate(&shared, number, kind, &object, &operation).await {
            Ok(answered) => {
                shared.done.fetch_add(1, Ordering::SeqCst);
                lock(&shared.completed).push(Completed {
                    kind,
                    object,
                    operation,
                    number: answered,
                });
            }
            Err(failure) => lock(&shared.failures).push(failure),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn operate(
    shared: &Shared,
    home: usize,
    kind: Kind,
    object: &str,
    operation: &str,
) -> Result<Option<u64>, String> {
    let answer = request(shared, home, &kind.path(object), operation).await?;
    let number = |answer: &Value| {
        let number = answer.as_u64();
        number.ok_or_else(|| format!("{operation}: {answer} is not a number"))
    };
    match kind {
        Kind::Call | Kind::Nap => number(&answer).map(Some),
        Kind::Delayed => Ok(None),
        Kind::SendAndAttach => {
            let id = answer["invocationId"]
                .as_str()
                .unwrap_or_default()
                .to_owned();
            let path = format!("restate/invocation/{id}/attach");
            number(&request(shared, home, &path, "").await?).map(Some)
        }
    }
}

/// Sends a request to the client's own ingress, and to the next one only if the connection is refused.
async fn request(
    shared: &Shared,
    home: usize,
    path: &str,
    operation: &str,
) -> Result<Value, String> {
    let (method, headers) = match operation {
        "" => (Method::GET, Vec::new()),
        key => (Method::POST, vec![("idempotency-key", key)]),
    };
    let api = shared.api.read().await;
    let from = Instant::now();
    let count = shared.ingresses.len();
    let mut refused = String::new();
    // Twice around, because one node may start while another stops.
    for turn in 0..2 * count {
        let url = format!("{}/{path}", shared.ingresses[(home + turn) % count]);
        let asked = api.request(method.clone(), &url, &headers, "").await;
        let failed = |why: String| {
            let took = from.elapsed();
            Err(format!("{operation} {url} after {took:?}: {why}"))
        };
        match asked {
            Err(error) if error.is_connect() => refused = format!("{error:?}"),
            Err(error) => return failed(format!("{error:?}")),
            Ok(answer) if answer.status.is_success() => {
                let mut slowest = lock(&shared.slowest);
                *slowest = slowest.max(from.elapsed());
                return Ok(answer.json());
            }
            Ok(answer) => return failed(format!("{}: {}", answer.status, answer.text())),
        }
    }
    Err(format!(
        "{operation} {path}: all ingresses refused the connection: {refused}"
    ))
}
