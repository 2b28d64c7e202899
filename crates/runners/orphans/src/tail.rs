//! The end of an attempt's response. Start at [`Tail`].

use std::collections::VecDeque;

use abide_memory::{MemoryPool, Reservation};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::wire::{CHUNK_BYTES_MAX, Chunk, Order, READ_WAIT, Verb};

/// The frames that a handler has sent and that may not be committed.
///
/// **Invariant:** everything that the handler has sent before the tail is committed, and the tail has no gap.
#[derive(Default)]
pub struct Tail {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    data: VecDeque<u8>,
    /// The number of bytes that were trimmed before `data`.
    offset: u64,
    commands: u32,
    notifications: u32,
    has_ended: bool,
    memory: Reservation,
}

impl Tail {
    /// Counts committed entries that the handler has received.
    pub fn count_received(&self, commands: u32, notifications: u32) {
        let mut state = self.state.lock();
        state.commands += commands;
        state.notifications += notifications;
    }

    /// Appends data. If `memory` has no room for it, the tail ends, and the running steps will run again.
    pub fn push(&self, data: &[u8], memory: &MemoryPool) {
        let mut state = self.state.lock();
        let length = state.data.len() + data.len();
        if !state.has_ended && length <= memory.size() && memory.try_grow(&mut state.memory, length) {
            state.data.extend(data);
        } else {
            state.has_ended = true;
        }
        self.changed.notify_waiters();
    }

    /// Drops the data before `offset`, which is committed and contains this many `commands`.
    pub fn trim(&self, offset: u64, commands: u32) {
        let mut state = self.state.lock();
        assert!(state.offset <= offset, "trimming only moves forward");
        let trimmed = state.data.len().min((offset - state.offset) as usize);
        state.data.drain(..trimmed);
        state.offset = offset;
        state.commands += commands;
        let length = state.data.len();
        state.data.shrink_to(2 * length);
        state.memory.shrink_to(length);
    }

    /// Notes that no data follows.
    pub fn end(&self) {
        self.state.lock().has_ended = true;
        self.changed.notify_waiters();
    }

    /// Answers a read. The data stays, because the reader can lose its leadership too.
    pub async fn read(&self, order: &Order) -> Chunk {
        let changed = self.changed.notified();
        let chunk = self.chunk_at(order.offset);
        if order.verb() != Verb::Wait || !chunk.data.is_empty() || !chunk.is_running {
            return chunk;
        }
        // After the timeout, an empty chunk shows that the forwarder is alive.
        let _ = abide_clock::timeout(READ_WAIT, changed).await;
        self.chunk_at(order.offset)
    }

    fn chunk_at(&self, offset: u64) -> Chunk {
        let state = self.state.lock();
        let from = state.data.len().min(offset.saturating_sub(state.offset) as usize);
        let to = state.data.len().min(from + CHUNK_BYTES_MAX);
        Chunk {
            data: state.data.range(from..to).copied().collect(),
            offset: offset.max(state.offset),
            commands: state.commands,
            notifications: state.notifications,
            has_more: to < state.data.len(),
            is_running: !state.has_ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_data_frees_its_memory_and_a_reader_begins_after_it() {
        let memory = MemoryPool::new("tails", 1 << 20);
        let tail = Tail::default();
        tail.count_received(1, 0);
        tail.push(&[0; 50_000], &memory);
        tail.push(b"second", &memory);
        tail.trim(50_000, 2);
        let chunk = tail.chunk_at(0);
        assert_eq!((&chunk.data[..], chunk.offset, chunk.commands), (&b"second"[..], 50_000, 3));
        assert!(memory.used() < 10_000);
    }

    #[test]
    fn a_tail_without_memory_ends_and_gets_no_gap() {
        let memory = MemoryPool::new("tails", 8192);
        let tail = Tail::default();
        for data in ["first", &"x".repeat(8192), "third"] {
            tail.push(data.as_bytes(), &memory);
        }
        let chunk = tail.chunk_at(0);
        assert_eq!((&chunk.data[..], chunk.is_running), (&b"first"[..], false));
    }
}
