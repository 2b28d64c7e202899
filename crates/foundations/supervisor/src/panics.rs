//! Counts the panics of this process and logs them.
//!
//! A panic in the task of a request ends only that request, which an operator would not notice
//! otherwise. Start at [`count_panics`].

use std::any::Any;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::sync::Once;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use parking_lot::Mutex;

use crate::output::{self, Stream};

/// How long a thread waits until its panic is written. The process can abort next, as after a panic in a callback of C.
const PRINT_TIMEOUT: Duration = Duration::from_millis(100);

static INSTALLED: Once = Once::new();
static COUNT: Mutex<PanicCount> = Mutex::new(PanicCount { count: 0, last: None });

thread_local! {
    /// Where this thread panicked most recently. The caught value does not contain it.
    static LOCATION: RefCell<Option<String>> = const { RefCell::new(None) };
    /// Whether this thread is inside [`catch_expected`].
    static EXPECTED: Cell<bool> = const { Cell::new(false) };
}

/// The panics of this process.
#[derive(Debug, Clone, Default)]
pub struct PanicCount {
    /// The number of panics.
    pub count: u64,
    /// Time and location of the last one.
    pub last: Option<(Instant, String)>,
}

/// Starts to count and log panics.
pub fn count_panics() {
    INSTALLED.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !EXPECTED.get() {
                record(info);
                if output::is_started() { print(info) } else { before(info) }
            }
        }));
    });
}

/// The panics since [`count_panics`].
pub fn panic_count() -> PanicCount {
    COUNT.lock().clone()
}

fn record(info: &PanicHookInfo<'_>) {
    let location = info.location().map(ToString::to_string);
    let location = location.unwrap_or_else(|| "unknown location".to_owned());
    // Releases the lock before logging, because a panic inside a log message calls this function
    // again.
    {
        let mut count = COUNT.lock();
        count.count += 1;
        count.last = Some((Instant::now(), location.clone()));
    }
    LOCATION.set(Some(location.clone()));
    let message = info.payload_as_str().unwrap_or("payload is not text");
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    tracing::error!(%location, thread, error = message, "a task panicked");
}

/// Prints a panic like the standard hook, which would block if nothing reads stderr.
fn print(info: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut message = format!("thread '{}' {info}\n", thread.name().unwrap_or("unnamed"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        message.push_str(&format!("stack backtrace:\n{backtrace}"));
    }
    Stream::Stderr.print(message);
    output::wait_until_written(PRINT_TIMEOUT);
}

/// A caught panic.
pub struct Panic {
    /// Its location and message, as `at FILE:LINE:COLUMN: MESSAGE`.
    pub description: String,
    pub(crate) payload: Box<dyn Any + Send>,
}

impl Panic {
    /// Call this on the thread that panicked.
    pub(crate) fn new(payload: Box<dyn Any + Send>) -> Self {
        let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| payload.downcast_ref::<String>().cloned());
        let text = text.unwrap_or_else(|| "payload is not text".to_owned());
        let description = match LOCATION.take() {
            Some(location) => format!("at {location}: {text}"),
            None => format!("with the message: {text}"),
        };
        Self { description, payload }
    }
}

/// Runs a future to its end or to its first panic.
///
/// # Errors
/// The future panicked. What it borrowed or shared may be in an inconsistent state.
pub async fn catch<F: Future>(future: F) -> Result<F::Output, Panic> {
    let caught = AssertUnwindSafe(future).catch_unwind().await;
    caught.map_err(Panic::new)
}

/// Calls a library function that rejects its input with a panic, and returns `None` if it does.
/// The panic is neither counted nor logged, because it does not indicate a bug.
pub fn catch_expected<T>(call: impl FnOnce() -> T) -> Option<T> {
    let before = EXPECTED.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(call));
    EXPECTED.set(before);
    result.ok()
}
