//! One run of a node's program: it can be frozen and killed at any time.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use abide_types::NodeId;
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinHandle};

/// A running program. When the node restarts, it gets another one.
///
/// Everything that leaves a process (messages, writes, changes of the metadata) checks
/// [`Self::is_alive`]. Tasks that the program itself has started may therefore survive a kill
/// unnoticed.
#[derive(Clone)]
pub struct Process(Arc<Inner>);

struct Inner {
    node: NodeId,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    dead: bool,
    frozen: bool,
    /// What waits until the process continues.
    frozen_tasks: Vec<Waker>,
    tasks: Vec<AbortHandle>,
}

impl Process {
    /// Starts a process on `node`.
    pub fn new(node: NodeId) -> Self {
        Self(Arc::new(Inner { node, state: Mutex::default() }))
    }

    /// The node.
    pub fn node(&self) -> NodeId {
        self.0.node
    }

    /// Whether the process was not killed.
    pub fn is_alive(&self) -> bool {
        !self.0.state.lock().dead
    }

    /// Whether the process is alive and not frozen.
    pub fn is_running(&self) -> bool {
        let state = self.0.state.lock();
        !state.dead && !state.frozen
    }

    /// Whether both are the same run.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Runs a task that stops with the process and pauses while it is frozen.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let process = self.clone();
        let task = tokio::spawn(async move {
            let mut task = Box::pin(task);
            poll_fn(|context| match process.poll_running(context) {
                Poll::Ready(()) => task.as_mut().poll(context),
                Poll::Pending => Poll::Pending,
            })
            .await
        });
        let mut state = self.0.state.lock();
        if state.dead {
            task.abort()
        } else {
            state.tasks.retain(|task| !task.is_finished());
            state.tasks.push(task.abort_handle());
        }
        task
    }

    /// Waits while the process is frozen.
    pub async fn running(&self) {
        poll_fn(|context| self.poll_running(context)).await;
    }

    fn poll_running(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.0.state.lock();
        if state.frozen && !state.dead {
            state.frozen_tasks.push(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Freezes the process, as a suspended virtual machine does.
    pub async fn freeze(&self, duration: Duration) {
        self.0.state.lock().frozen = true;
        abide_clock::sleep(duration).await;
        let waiting = {
            let mut state = self.0.state.lock();
            state.frozen = false;
            std::mem::take(&mut state.frozen_tasks)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Ends the process immediately.
    pub fn kill(&self) {
        let (tasks, waiting) = {
            let mut state = self.0.state.lock();
            state.dead = true;
            let waiting = std::mem::take(&mut state.frozen_tasks);
            (std::mem::take(&mut state.tasks), waiting)
        };
        tasks.iter().for_each(AbortHandle::abort);
        waiting.into_iter().for_each(Waker::wake);
    }
}
