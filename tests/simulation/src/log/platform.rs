//! The surroundings of a log server: a simulated disk, and tasks instead of threads. Start at
//! [`options`].

use std::io;
use std::sync::Arc;

use abide_clock::sleep;
use abide_log::{BoxFuture, ReadReply};
use abide_log_server::{Join, LogServer, LogServerOptions, Platform, Threads};

use crate::disk::{Disk, FREE_BYTES_MIN, OnCrash};
use crate::process::Process;
use crate::random::Random;

/// Options of a log server that runs in `process`. Its limits are small, so that few records reach
/// them. `crash` must kill the process.
pub(crate) fn options(disk: &Disk, process: &Process, random: &Arc<Random>, crash: OnCrash) -> LogServerOptions {
    let platform = Platform {
        disk: Arc::new(disk.mount(process, crash.clone())),
        threads: Arc::new(Tasks { process: process.clone(), random: random.clone() }),
        random: {
            let random = random.clone();
            Arc::new(move || random.bits())
        },
    };
    let disk = disk.clone();
    LogServerOptions {
        recent_bytes_max: 8 << 10,
        batch_bytes_max: 32 << 10,
        queue_bytes_max: 256 << 10,
        wal_file_bytes: 64 << 10,
        free_bytes_min: FREE_BYTES_MIN,
        fatal: Arc::new(move |error| {
            tracing::warn!(%error, "fatal error of a log server");
            crash();
        }),
        free_space: Arc::new(move |_| Ok(disk.free_bytes())),
        platform,
        ..LogServerOptions::default()
    }
}

/// Lets most servers write the current format. The others are still below the floor.
pub(crate) fn use_formats(server: &LogServer, random: &Random) {
    if random.index(10) >= 2 {
        server.use_current_format();
    }
}

/// Runs the tasks of a log server on the simulated clock.
struct Tasks {
    process: Process,
    random: Arc<Random>,
}

/// A task ends with its process. Nothing needs to wait for it.
struct Detached;

impl Join for Detached {}

impl Threads for Tasks {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) -> io::Result<Box<dyn Join>> {
        self.process.spawn(task);
        Ok(Box::new(Detached))
    }

    fn read(&self, read: Box<dyn FnOnce() -> ReadReply + Send>) -> BoxFuture<'static, Option<ReadReply>> {
        let process = self.process.clone();
        let delay = self.random.millis(0..5);
        Box::pin(async move {
            sleep(delay).await;
            process.running().await;
            process.is_alive().then(read)
        })
    }
}
