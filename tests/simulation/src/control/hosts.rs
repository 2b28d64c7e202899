//! Hosts with a process each.
//!
//! Each process has its own runtime, so that everything in it, also in libraries, can be frozen and
//! killed. All runtimes take turns on one thread. When every task waits, the simulated clock advances
//! to the next timer. Start at [`Hosts::step`].

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use abide_clock::agreement::Slot;
use abide_clock::simulated::HostClock;
use abide_clock::{Instant, Sleep, now, simulated, sleep_until};
use parking_lot::Mutex;
use tokio::runtime::{Builder, RngSeed, Runtime};
use tokio::task::JoinHandle;

use crate::random::Random;

/// Identifies a host.
pub type HostId = usize;

/// Timers that expire within this time fire together, because most of the computing time is spent on
/// letting the hosts take turns.
const RESOLUTION: Duration = Duration::from_millis(1);

/// More polls at the same time are an endless loop.
const POLLS_MAX: u32 = 200_000;

/// All hosts.
pub struct Hosts {
    random: Random,
    processes: Vec<Option<Process>>,
    /// How many milliseconds the time of day of each host is ahead.
    skews: Vec<i64>,
    /// How far the time of day of all of them has jumped.
    skipped: i64,
    /// The clock of code that runs in no process.
    outside: HostClock,
    /// See [`Self::set_exact`].
    is_exact: bool,
}

struct Process {
    runtime: Runtime,
    idle: Idle,
    agreement: Arc<Slot>,
    program: JoinHandle<()>,
    frozen_until: Instant,
    /// Stops the clock at the end of a freeze, also if no other process has a timer.
    thaw: Option<Pin<Box<Sleep>>>,
}

impl Hosts {
    /// Creates hosts without processes.
    pub fn new(seed: u64, count: usize) -> Self {
        Self {
            random: Random::new(seed, "hosts"),
            processes: (0..count).map(|_| None).collect(),
            skews: vec![0; count],
            skipped: 0,
            outside: HostClock::default(),
            is_exact: false,
        }
    }

    /// Whether there is a process on the host.
    pub fn is_started(&self, host: HostId) -> bool {
        self.processes[host].is_some()
    }

    /// Whether there is a process on the host and it is not frozen.
    pub fn is_running(&self, host: HostId) -> bool {
        let process = self.processes[host].as_ref();
        process.is_some_and(|process| process.frozen_until <= now())
    }

    /// Whether the program has ended by itself.
    pub fn has_ended(&self, host: HostId) -> bool {
        let process = self.processes[host].as_ref();
        process.is_some_and(|process| process.program.is_finished())
    }

    /// Starts a process.
    ///
    /// # Panics
    /// The operating system does not provide a runtime.
    pub fn start(&mut self, host: HostId, program: impl Future<Output = ()> + Send + 'static) {
        let seed = self.random.bits();
        let idle = Idle::default();
        let parked = idle.clone();
        let polled = idle.clone();
        // There is no timer: code that does not use the simulated clock panics.
        let runtime = Builder::new_current_thread()
            .on_thread_park(move || parked.reach())
            .on_before_task_poll(move |_| polled.count_poll())
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .build()
            .expect("a runtime without I/O needs no resources");
        self.processes[host] = Some(Process {
            program: runtime.spawn(program),
            runtime,
            idle,
            agreement: Arc::default(),
            frozen_until: now(),
            thaw: None,
        });
    }

    /// Ends a process immediately.
    pub fn kill(&mut self, host: HostId) {
        self.processes[host] = None;
    }

    /// Suspends a process. Its timers that expire in the meantime fire when it continues.
    pub fn freeze(&mut self, host: HostId, duration: Duration) {
        if let Some(process) = &mut self.processes[host] {
            process.frozen_until = process.frozen_until.max(now() + duration);
            let thaw = process.thaw.insert(Box::pin(sleep_until(process.frozen_until)));
            // Polling sets the timer.
            let _ = thaw.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        }
    }

    /// Sets how many milliseconds the time of day of a host is ahead.
    pub fn set_skew(&mut self, host: HostId, skew: i64) {
        self.skews[host] = skew;
    }

    /// Advances the time of day of all hosts. Their monotonic clocks do not change.
    pub fn skip(&mut self, duration: Duration) {
        self.skipped += duration.as_millis() as i64;
        self.outside.skew_ms = self.skipped;
        simulated::set_host(self.outside.clone());
    }

    /// From now on, no timer fires late, and the clock waits for tasks that another host has woken. That costs more
    /// turns, but adds nothing to a measured time.
    pub(super) fn set_exact(&mut self) {
        self.is_exact = true;
    }

    /// Starts a task in a process.
    pub fn spawn<T: Send + 'static>(
        &self,
        host: HostId,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<JoinHandle<T>> {
        let process = self.processes[host].as_ref()?;
        Some(process.runtime.spawn(task))
    }

    /// Runs all tasks that are ready, then advances the clock to the next timers.
    pub fn step(&mut self) {
        for (process, skew) in self.processes.iter().zip(&self.skews) {
            let Some(process) = process else { continue };
            if process.is_ready() {
                simulated::set_host(HostClock {
                    skew_ms: self.skipped + *skew,
                    agreement: Arc::clone(&process.agreement),
                });
                process.runtime.block_on(process.idle.wait());
                simulated::set_host(self.outside.clone());
            }
        }
        if self.is_exact && self.processes.iter().flatten().any(Process::is_ready) {
            return;
        }
        simulated::advance();
        let until = now() + if self.is_exact { Duration::from_nanos(1) } else { RESOLUTION };
        while simulated::next_timer().is_some_and(|next| next < until) {
            simulated::advance();
        }
    }
}

impl Process {
    fn is_ready(&self) -> bool {
        // Timers and other processes put the tasks that they wake into this queue.
        self.runtime.metrics().global_queue_depth() > 0 && self.frozen_until <= now()
    }
}

/// Completes when all tasks of a runtime wait.
#[derive(Clone, Default)]
struct Idle(Arc<Mutex<IdleState>>);

#[derive(Default)]
struct IdleState {
    is_reached: bool,
    waiting: Option<Waker>,
    /// How often tasks have run since all of them waited.
    polls: u32,
}

impl Idle {
    async fn wait(&self) {
        poll_fn(|context| {
            let mut state = self.0.lock();
            if std::mem::take(&mut state.is_reached) {
                return Poll::Ready(());
            }
            state.waiting = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    fn count_poll(&self) {
        let mut state = self.0.lock();
        state.polls += 1;
        assert!(state.polls < POLLS_MAX, "tasks wake each other endlessly");
    }

    fn reach(&self) {
        let waiting = {
            let mut state = self.0.lock();
            state.polls = 0;
            let waiting = state.waiting.take();
            state.is_reached = waiting.is_some();
            waiting
        };
        if let Some(waker) = waiting {
            waker.wake();
        }
    }
}
