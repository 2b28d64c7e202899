//! The messages that wait for one reader. Start at [`Queue::push`].

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::Builder;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};

/// The size of a full queue. Its first and its last message do not count, so that a message of any size can pass.
pub(super) const BYTES_MAX: usize = 1 << 20;

/// Messages, and the thread that writes them. `S` names the stream of a message.
pub(super) struct Queue<S> {
    state: Mutex<State<S>>,
    filled: Condvar,
    written: Condvar,
}

struct State<S> {
    messages: VecDeque<(S, Vec<u8>)>,
    /// The total size of `messages`.
    bytes: usize,
    /// Whether a message waits or is being written.
    is_busy: bool,
    dropped: u64,
}

impl<S: Send + 'static> Queue<S> {
    /// Starts a thread that passes each message to `write`.
    pub(super) fn start(write: impl FnMut(S, &[u8]) -> io::Result<()> + Send + 'static) -> io::Result<Arc<Self>> {
        let state = State { messages: VecDeque::new(), bytes: 0, is_busy: false, dropped: 0 };
        let queue = Arc::new(Self { state: Mutex::new(state), filled: Condvar::new(), written: Condvar::new() });
        let source = Arc::clone(&queue);
        Builder::new().name("output".to_owned()).spawn(move || source.write_forever(write))?;
        Ok(queue)
    }

    /// Adds a message. A full queue drops its oldest ones, because the newest may say why the node stops.
    pub(super) fn push(&self, stream: S, message: Vec<u8>) {
        let mut state = self.state.lock();
        state.shorten(BYTES_MAX);
        state.bytes += message.len();
        state.messages.push_back((stream, message));
        state.is_busy = true;
        self.filled.notify_one();
    }

    /// Drops the messages that precede the last `bytes`.
    pub(super) fn shorten(&self, bytes: usize) {
        self.state.lock().shorten(bytes);
    }

    pub(super) fn wait_until_written(&self, deadline: Instant) {
        self.written.wait_while_until(&mut self.state.lock(), |state| state.is_busy, deadline);
    }

    pub(super) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    fn write_forever(&self, mut write: impl FnMut(S, &[u8]) -> io::Result<()>) {
        let mut reported = 0;
        loop {
            let (stream, message) = self.next();
            let result = write(stream, &message);
            let mut state = self.state.lock();
            if result.is_err() {
                state.dropped += 1;
            } else if state.messages.is_empty() && state.dropped > reported {
                let count = state.dropped - reported;
                reported = state.dropped;
                // The warning can enter this queue.
                drop(state);
                tracing::warn!(count, "dropped log messages, because the output did not accept them");
            }
        }
    }

    fn next(&self) -> (S, Vec<u8>) {
        let mut state = self.state.lock();
        loop {
            if let Some(oldest) = state.pop() {
                return oldest;
            }
            state.is_busy = false;
            self.written.notify_all();
            self.filled.wait(&mut state);
        }
    }
}

impl<S> State<S> {
    fn shorten(&mut self, bytes: usize) {
        while self.messages.front().is_some_and(|(_, oldest)| self.bytes - oldest.len() >= bytes) {
            self.pop();
            self.dropped += 1;
        }
    }

    fn pop(&mut self) -> Option<(S, Vec<u8>)> {
        let (stream, message) = self.messages.pop_front()?;
        self.bytes -= message.len();
        Some((stream, message))
    }
}
