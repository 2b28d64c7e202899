//! Supervises the tasks and threads that a node depends on.
//!
//! A node whose controller or log writer has panicked still answers its peers, but does not do its
//! work. Therefore, long-lived tasks run through [`spawn`] and long-lived threads through
//! [`spawn_thread`]. If one of them panics, ends early or is stuck, [`failed`] returns its name and
//! the cause, the node stops, and the other nodes take over.
//!
//! This state is global, like the panic hook, because a failure ends the whole process. Without a
//! node that waits for [`failed`], for example in a test of one crate, failures have no effect.
//!
//! [`output`] lets a node serve, report its failure and exit while nothing reads its stdout or stderr.

mod activity;
mod blocking;
mod failure;
pub mod output;
mod panics;
mod task;
mod thread;
mod watchdog;

pub use activity::{Busy, busy};
pub use blocking::may_block;
pub use failure::{Cause, Failure, failed};
pub use panics::{Panic, PanicCount, catch, catch_expected, count_panics, panic_count};
pub use task::{Monitored, guard, monitor, spawn, supervise};
pub use thread::spawn_thread;
pub use watchdog::{abort_after_timeout, start_watchdog};
