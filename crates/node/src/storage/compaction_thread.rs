//! Gives compactions a lower priority than calls. Start at [`start`].

use std::io;

/// The niceness that is added: a tenth of the CPU of another busy thread. With RocksDB's own low priority, a saturated node
/// would hardly compact until its writes stall.
const NICENESS: i32 = 10;

/// Starts the compaction thread, which all databases share. Call it before the first one opens and starts its own.
pub(crate) fn start() {
    // Other systems have one niceness for the whole process.
    if cfg!(target_os = "linux")
        && let Err(error) = start_nicely()
    {
        tracing::info!(%error, "compactions have the same priority as calls");
    }
}

/// A thread inherits its niceness from the one that starts it.
fn start_nicely() -> io::Result<()> {
    let parent = std::thread::Builder::new().spawn(|| {
        rustix::process::nice(NICENESS)?;
        let mut env = rocksdb::Env::new().map_err(io::Error::other)?;
        env.set_low_priority_background_threads(1);
        Ok(())
    })?;
    parent.join().expect("the thread cannot panic")
}
