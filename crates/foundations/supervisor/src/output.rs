//! Writes to stdout and stderr without waiting for their readers. Start at [`start`].
//!
//! A write to a full pipe blocks, so a stalled log collector would stop each thread that logs, including the watchdog.
//! Messages therefore wait in a queue, and only the thread of that queue writes. A running node must not use `eprintln!`.

mod queue;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use self::queue::Queue;

/// How long an exit waits for all messages, and then for the last ones. Both waits must fit into the time that
/// [`crate::abort_after_timeout`] allows.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of those last messages.
const LAST_MESSAGES_BYTES: usize = 4 << 10;

/// The first queue serves stdout, and the last one stderr. If both streams are the same file, one queue keeps their
/// order. Otherwise each has its own, so that errors are written while stdout is blocked.
static QUEUES: OnceLock<Vec<Arc<Queue<Stream>>>> = OnceLock::new();

/// An output of this process. Each write is one message, which is written or dropped as a whole.
#[derive(Debug, Clone, Copy)]
pub enum Stream {
    /// The standard output.
    Stdout,
    /// The standard error.
    Stderr,
}

/// Starts the threads that write. Until then, messages are written directly. Call [`flush`] before the process ends.
///
/// # Errors
/// The operating system cannot start another thread.
pub fn start() -> io::Result<()> {
    let mut queues = vec![Queue::start(Stream::write_directly)?];
    if file_id(io::stdout()) != file_id(io::stderr()) {
        queues.push(Queue::start(Stream::write_directly)?);
    }
    assert!(QUEUES.set(queues).is_ok(), "a process starts its output once");
    Ok(())
}

/// Waits up to two seconds for the queued messages. A slow reader gets only the last ones, which explain the exit.
pub fn flush() {
    wait_until_written(FLUSH_TIMEOUT);
    for queue in queues() {
        queue.shorten(LAST_MESSAGES_BYTES);
    }
    wait_until_written(FLUSH_TIMEOUT);
}

/// The number of messages that were lost, because a queue was full or a write has failed.
pub fn dropped_messages() -> u64 {
    queues().iter().map(|queue| queue.dropped()).sum()
}

pub(crate) fn is_started() -> bool {
    QUEUES.get().is_some()
}

pub(crate) fn wait_until_written(timeout: Duration) {
    let deadline = Instant::now() + timeout;
    for queue in queues() {
        queue.wait_until_written(deadline);
    }
}

impl Stream {
    /// Queues a message, which includes its line break.
    pub fn print(self, message: impl Into<Vec<u8>>) {
        let queue = match self {
            Self::Stdout => queues().first(),
            Self::Stderr => queues().last(),
        };
        match queue {
            Some(queue) => queue.push(self, message.into()),
            None => drop(self.write_directly(&message.into())),
        }
    }

    fn write_directly(self, message: &[u8]) -> io::Result<()> {
        match self {
            Self::Stdout => io::stdout().write_all(message),
            Self::Stderr => io::stderr().write_all(message),
        }
    }
}

impl io::Write for Stream {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        self.print(message);
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn queues() -> &'static [Arc<Queue<Stream>>] {
    QUEUES.get().map_or(&[], Vec::as_slice)
}

/// The device and the inode of an open file.
fn file_id(stream: impl AsFd) -> Option<(u64, u64)> {
    let descriptor = stream.as_fd().try_clone_to_owned().ok()?;
    let metadata = File::from(descriptor).metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
}
