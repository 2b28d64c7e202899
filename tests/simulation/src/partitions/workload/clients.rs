//! Clients that run random jobs until the scenario ends them, and then check the lists. Start at [`Clients::run`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_partition_client::PartitionClient;
use abide_partition_client::instances::Instance;
use abide_types::InvocationId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use super::api::Api;
use super::jobs::{Job, Tools};
use crate::partitions::ledger::Ledger;
use crate::partitions::node::engine::Surroundings;
use crate::partitions::program::{Author, Step};
use crate::partitions::services::catalogue::{ADDRESS, REGISTERED_AS};
use crate::random::Random;

/// No job begins while this many run.
const JOBS_MAX: usize = 8;
/// The number of relays, and of the calls that each one makes.
const RELAYS: (usize, usize) = (6, 4);
/// The interval of an instance's heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// How often jobs begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// While faults happen.
    Busy,
    /// While the scenario waits for something slow.
    Slow,
    /// Never.
    Paused,
}

/// The clients of a run. Clones share them.
#[derive(Clone)]
pub(crate) struct Clients(Arc<Inner>);

struct Inner {
    tools: Tools,
    random: Random,
    state: Mutex<State>,
}

struct State {
    traffic: Traffic,
    /// The runtime of the clients, once it has started.
    runtime: Option<Handle>,
    /// All jobs in the order in which they began.
    jobs: Vec<Arc<Job>>,
    /// When the unfinished ones began, by their index.
    running: BTreeMap<usize, (Instant, AbortHandle)>,
    /// The first of the jobs that the last backup may lack.
    backed_up: usize,
    is_checked: bool,
}

impl Clients {
    pub(crate) fn new(surroundings: &Surroundings, ledger: Ledger) -> Self {
        let settings = &surroundings.settings;
        let attempts = surroundings.attempts.clone();
        let api = Api {
            ingress: surroundings.ingress.clone(),
            schema: Arc::clone(&surroundings.schema),
            nodes: settings.nodes,
            random: Random::new(settings.seed, "requests"),
        };
        Self(Arc::new(Inner {
            tools: Tools { api, ledger, attempts },
            random: Random::new(settings.seed, "jobs"),
            state: Mutex::new(State {
                traffic: Traffic::Paused,
                runtime: None,
                jobs: Vec::new(),
                running: BTreeMap::new(),
                backed_up: 0,
                is_checked: false,
            }),
        }))
    }

    pub(super) fn tools(&self) -> &Tools {
        &self.0.tools
    }

    /// Begins jobs at the current traffic.
    pub(crate) async fn run(self) {
        self.0.state.lock().runtime = Some(Handle::current());
        tokio::spawn(self.clone().register_instances());
        let random = &self.0.random;
        let ledger = &self.0.tools.ledger;
        loop {
            sleep(random.millis(0..150)).await;
            let mut state = self.0.state.lock();
            let begins = match state.traffic {
                Traffic::Busy => true,
                Traffic::Slow => random.chance(0.15),
                Traffic::Paused => false,
            };
            if begins && state.running.len() < JOBS_MAX {
                let next_token = &|| ledger.next_token();
                let job = match random.index(32) {
                    0 => Job::Stream,
                    1 => Job::Narrate(next_token()),
                    2 if random.chance(0.3) => Job::Lag,
                    3 => Job::Rent(next_token()),
                    _ => Job::random(&Author { random, next_token }),
                };
                state.jobs.push(Arc::new(job));
                let index = state.jobs.len() - 1;
                self.begin(&mut state, index);
            }
        }
    }

    fn begin(&self, state: &mut State, index: usize) {
        let clients = self.clone();
        let job = Arc::clone(&state.jobs[index]);
        let run = async move {
            tracing::debug!(index, ?job, "job begins");
            let tools = &clients.0.tools;
            if let Err(problem) = job.run(tools).await {
                tools.ledger.fail(format!("{problem}, in {job:?}"));
            }
            tracing::debug!(index, "job ends");
            clients.0.state.lock().running.remove(&index);
        };
        let runtime = state.runtime.as_ref().expect("the clients run");
        let task = runtime.spawn(run).abort_handle();
        if let Some((_, former)) = state.running.insert(index, (now(), task)) {
            former.abort();
        }
    }

    /// Calls a handler after a delay, whatever the traffic is. The task ends with any result.
    pub(crate) fn call(&self, path: &str, delay: Duration) -> (InvocationId, AbortHandle) {
        let clients = self.clone();
        let tools = &self.0.tools;
        let invocation = tools.api.invocation(path, None, tools.ledger.next_token());
        let id = invocation.id;
        let call = async move {
            sleep(delay).await;
            clients.0.tools.api.call(&invocation).await;
        };
        let runtime = self.0.state.lock().runtime.clone();
        (id, runtime.expect("the clients run").spawn(call).abort_handle())
    }

    /// Registers the endpoint and an instance that has gone, and keeps the first one registered.
    async fn register_instances(self) {
        let api = &self.0.tools.api;
        let keep = |client: PartitionClient, (id, port): (&'static str, u16)| async move {
            if client.renew_instance(REGISTERED_AS, id).await.ok()?.is_some() {
                return Some(());
            }
            let instance =
                Instance { id: id.to_owned(), ip: ADDRESS.0.to_owned(), port: port.into(), ..Instance::default() };
            client.register_instance(REGISTERED_AS, instance).await.ok()
        };
        api.request(&("gone", ADDRESS.1 + 1), keep).await;
        loop {
            api.request(&("alive", ADDRESS.1), keep).await;
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Returns the former traffic.
    pub(crate) fn set_traffic(&self, traffic: Traffic) -> Traffic {
        std::mem::replace(&mut self.0.state.lock().traffic, traffic)
    }

    /// A job that began until this time and has not ended.
    pub(crate) fn unfinished(&self, until: Instant) -> Option<String> {
        let state = self.0.state.lock();
        let (index, _) = state.running.iter().find(|(_, (begun, _))| *begun <= until)?;
        Some(format!("job {index}: {:?}", state.jobs[*index]))
    }

    /// Notes that a backup begins, which must contain all jobs that have ended.
    pub(crate) fn begin_backup(&self) {
        let mut state = self.0.state.lock();
        let first_running = state.running.keys().next().copied();
        state.backed_up = first_running.unwrap_or(state.jobs.len());
    }

    /// Begins programs that call one handler after the other, so that messages between partitions are always on their
    /// way.
    pub(crate) fn begin_relays(&self) {
        let random = &self.0.random;
        let next_token = &|| self.0.tools.ledger.next_token();
        let author = Author { random, next_token };
        let mut state = self.0.state.lock();
        for _ in 0..RELAYS.0 {
            let steps = (0..RELAYS.1).map(|_| Step::Append(author.item()));
            let job = Job::Call(author.program(steps.collect()));
            state.jobs.push(Arc::new(job));
            let index = state.jobs.len() - 1;
            self.begin(&mut state, index);
        }
    }

    /// Runs the jobs again that the last backup may lack.
    pub(crate) fn restore(&self) {
        self.0.tools.ledger.restored();
        let mut state = self.0.state.lock();
        tracing::info!(from = state.backed_up, "run jobs again");
        for index in state.backed_up..state.jobs.len() {
            self.begin(&mut state, index);
        }
    }

    /// Reads the lists and checks them. All work must be done.
    pub(crate) fn check_lists(&self) {
        let clients = self.clone();
        let check = async move {
            let tools = &clients.0.tools;
            for list in tools.ledger.lists() {
                let items = tools.items(list.into()).await;
                if let Err(problem) = items.and_then(|items| tools.ledger.check_list(list, &items)) {
                    tools.ledger.fail(problem);
                }
            }
            clients.0.state.lock().is_checked = true;
        };
        let state = self.0.state.lock();
        state.runtime.as_ref().expect("the clients run").spawn(check);
    }

    /// Checks that the results with a long retention still exist.
    pub(crate) async fn check_retained(self) -> Result<(), String> {
        self.0.tools.check_retained().await
    }

    /// Whether [`Self::check_lists`] has ended.
    pub(crate) fn are_lists_checked(&self) -> bool {
        self.0.state.lock().is_checked
    }
}
