//! Gives compactions a lower priority than calls. Start at [`start`].

use std::io;

/// Added to the niceness of the node. A thread then gets a tenth as much CPU as other busy threads. RocksDB's own
/// option sets 19, with which a saturated node would hardly compact until its writes stall.
const NICENESS: i32 = 10;

/// Starts the compaction threads, which all databases share. Call it before the first one opens and starts its own.
pub(crate) fn start(threads: usize) {
    // Other systems have one niceness for the whole process.
    if cfg!(target_os = "linux")
        && let Err(error) = start_nicely(threads)
    {
        tracing::info!(%error, "cannot lower the priority of compactions; allow the system call setpriority");
    }
}

/// A thread inherits its niceness from the one that starts it.
fn start_nicely(threads: usize) -> io::Result<()> {
    let parent = std::thread::Builder::new().spawn(move || {
        rustix::process::nice(NICENESS)?;
        let mut env = rocksdb::Env::new().map_err(io::Error::other)?;
        env.set_low_priority_background_threads(i32::try_from(threads).map_err(io::Error::other)?);
        Ok(())
    })?;
    parent.join().expect("the thread cannot panic")
}
