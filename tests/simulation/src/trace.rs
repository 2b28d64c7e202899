//! Prints what happens in a run, with simulated times.
//!
//! The trace consists of the log messages of the program and of the simulation. It is written to
//! memory, so that two runs can be compared.

use std::cell::Cell;
use std::fmt;
use std::io;
use std::sync::Arc;

use abide_clock::{Instant, now};
use parking_lot::Mutex;
use tracing::Dispatch;
use tracing::subscriber::NoSubscriber;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

thread_local! {
    /// When the run on this thread began.
    static BEGUN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Marks the beginning of a run on this thread.
pub(crate) fn begin() {
    BEGUN.set(Some(now()));
}

/// Runs `run` and returns its trace. `filter` selects messages, as in the variable `RUST_LOG`.
///
/// The messages of openraft are left out unless the filter names them, as `debug,openraft=debug` does. They would be
/// most of the trace, and they contain the real time of day.
///
/// # Errors
/// The filter is invalid.
pub fn record<T>(filter: &str, run: impl FnOnce() -> T) -> Result<(T, String), String> {
    let filter = if filter.contains("openraft") { filter.to_owned() } else { format!("openraft=off,{filter}") };
    let filter = EnvFilter::try_new(filter).map_err(|error| error.to_string())?;
    let lines = Lines::default();
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(false)
        .with_timer(SimulatedTime)
        .with_writer(lines.clone())
        .finish();
    let subscriber = Dispatch::new(subscriber);
    // If there were only one, a message would be disabled forever when another thread, which has none,
    // logs it first.
    let _another = Dispatch::new(NoSubscriber::default());
    let outcome = tracing::dispatcher::with_default(&subscriber, run);
    let bytes = std::mem::take(&mut *lines.0.lock());
    Ok((outcome, String::from_utf8_lossy(&bytes).into_owned()))
}

struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let elapsed = BEGUN.get().map(|begun| (now() - begun).as_secs_f64());
        write!(writer, "{:9.3}", elapsed.unwrap_or_default())
    }
}

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

impl io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
