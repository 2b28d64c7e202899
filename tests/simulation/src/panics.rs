//! Remembers the first panic of each thread, because tokio swallows the panics of tasks.

use std::cell::RefCell;
use std::sync::Once;

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    static RECORDS: RefCell<bool> = const { RefCell::new(false) };
}

/// Records the panics of this thread from now on instead of printing them.
pub(crate) fn record() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let records = RECORDS.with_borrow(|records| *records);
            if records {
                PANIC.with_borrow_mut(|first| {
                    first.get_or_insert_with(|| panic.to_string());
                })
            } else {
                print(panic)
            }
        }));
    });
    RECORDS.set(true);
}

/// Ends the run if one of its tasks has panicked. The runtime calls this between tasks.
///
/// Tokio's `UnhandledPanic::ShutdownRuntime` cannot replace it. That option drops the other tasks while the scheduler is
/// borrowed. A destructor that wakes two tasks then aborts the process, before the seed is printed.
pub(crate) fn propagate() {
    let has_panicked = PANIC.with_borrow(Option::is_some);
    assert!(!has_panicked, "a task has panicked");
}

/// Returns the first recorded panic and stops recording.
pub(crate) fn take() -> Option<String> {
    RECORDS.set(false);
    PANIC.take()
}
