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

/// Returns the first recorded panic and stops recording.
pub(crate) fn take() -> Option<String> {
    RECORDS.set(false);
    PANIC.take()
}
