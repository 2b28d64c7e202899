//! Finds tasks and threads that are stuck. Start at [`start_watchdog`].

use std::io;
use std::thread::{Builder, sleep};
use std::time::Duration;

use crate::activity::Activity;
use crate::failure::{Cause, Failure, report};
use crate::task::Monitored;

/// The interval of the checks. Long, because each one wakes up an idle node.
const TICK: Duration = Duration::from_secs(4);
/// Time for the process to report a failure and to exit, before it is aborted.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the thread that finds stuck tasks. It also detects that the runtime of the caller does
/// not run tasks any more.
///
/// # Errors
/// The operating system cannot start another thread.
pub fn start_watchdog() -> io::Result<()> {
    tokio::spawn(Monitored::periodic("runtime", async {
        loop {
            tokio::time::sleep(TICK).await;
        }
    }));
    Builder::new().name("watchdog".to_owned()).spawn(|| {
        loop {
            sleep(TICK);
            let all = Activity::all();
            if let Some(stuck) = all.iter().find(|activity| activity.is_stuck(TICK)) {
                let failure = Failure { task: stuck.name.clone(), cause: Cause::Stuck(stuck.limit.step) };
                report(&failure);
                return abort_after_timeout(&failure);
            }
        }
    })?;
    Ok(())
}

/// Ends the process if the exit takes too long, for example because it waits for a stuck thread or
/// needs a runtime that does not run tasks any more.
pub fn abort_after_timeout(reason: &dyn std::error::Error) {
    let reason = reason.to_string();
    let abort = move || {
        sleep(EXIT_TIMEOUT);
        tracing::error!(waited = ?EXIT_TIMEOUT, "{reason}; aborting, because the process does not exit");
        crate::output::flush();
        std::process::abort();
    };
    let thread = Builder::new().name("exit-timeout".to_owned());
    if let Err(error) = thread.spawn(abort) {
        tracing::warn!(%error, "cannot limit the time for the exit");
    }
}
