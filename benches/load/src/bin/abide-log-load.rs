//! Measures the writer of a log server alone, and prints how many cores of calls it can serve.
//!
//! One thread keeps a fixed number of appends in flight at a real log server with the logs of a large node. It uses no
//! network and no partition. The result is the CPU time of the writer's thread, which Linux reports in `/proc`. Start
//! at [`measure`].

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use abide_log::{AppendOutcome, AppendReply, AppendRequest, LocalLog as _, Record};
use abide_log_server::{LogServer, LogServerOptions};
use abide_types::{Epoch, Lsn, PartitionId, error_chain};
use bytes::Bytes;
use clap::Parser;

/// As in the server, because the writer frees the records.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The unit of processor time in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;
const WARM_UP: Duration = Duration::from_millis(500);
/// As often as leaders check for records to trim.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The figures of a call are sums over this many replicas, each of which stores all its records.
const REPLICAS: f64 = 3.0;
const EPOCH: Epoch = Epoch(1);

/// Measures the writer of a log server alone, and prints how many cores of calls it can serve.
#[derive(Parser)]
struct Arguments {
    /// Directory on the disk to measure. A temporary folder is created in it.
    #[arg(long, default_value = ".")]
    directory: PathBuf,
    /// Number of logs.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..))]
    logs: u16,
    /// Seconds to measure each case.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    duration: u16,
}

/// A kind of call, with its costs on the machine of `benches/README.md`.
#[derive(Clone, Copy)]
struct Call {
    name: &'static str,
    /// The CPU time of all nodes, in seconds.
    cpu: f64,
    records: f64,
    record_bytes: usize,
}

/// Three small steps in a saturated cluster. The size is that after compression.
const BATCHED: Call = Call { name: "three steps", cpu: 0.24e-3, records: 0.36, record_bytes: 600 };
/// The same call if it shares no record with others.
const ALONE: Call = Call { name: "the same, unbatched", cpu: 1.8e-3, records: 5.0, record_bytes: 270 };
const LARGE: Call = Call { name: "results of 100 kB", cpu: 7.1e-3, records: 3.0, record_bytes: 100_000 };
/// Each with the records in flight. More of them share a sync, as they do when the writer is busy.
const CASES: [(Call, usize); 5] = [(BATCHED, 8), (BATCHED, 64), (BATCHED, 512), (ALONE, 512), (LARGE, 64)];

/// What the writer did while it was measured.
struct Measurement {
    records: f64,
    seconds: f64,
    cpu_seconds: f64,
}

/// The leaders of all logs.
struct Leaders {
    server: Arc<LogServer>,
    payload: Vec<u8>,
    logs: Vec<Log>,
    sender: mpsc::Sender<AppendReply>,
    replies: mpsc::Receiver<AppendReply>,
    next_trim: Instant,
}

#[derive(Clone, Copy)]
struct Log {
    next: Lsn,
    committed: Lsn,
    trimmed: Lsn,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", error_chain(&*error));
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    println!(
        "| a call | bytes of a record | in flight | records/s | MB/s | writer busy | CPU µs/record | CPU ns/byte | cores, by CPU | cores, with this disk |"
    );
    println!("| --- |{}", " ---: |".repeat(9));
    for (call, in_flight) in CASES {
        let Measurement { records, seconds, cpu_seconds } = measure(arguments, call, in_flight)?;
        let bytes = records * call.record_bytes as f64;
        // The CPU time that the whole node needs for the calls in these records.
        let node_seconds = records / call.records * call.cpu / REPLICAS;
        println!(
            "| {} | {} | {in_flight} | {:.0} | {:.0} | {:.0} % | {:.2} | {:.2} | {:.0} | {:.0} |",
            call.name,
            call.record_bytes,
            records / seconds,
            bytes / seconds / 1e6,
            cpu_seconds / seconds * 100.0,
            cpu_seconds / records * 1e6,
            cpu_seconds / bytes * 1e9,
            node_seconds / cpu_seconds,
            node_seconds / seconds,
        );
    }
    println!(
        "\nCores are those of a node whose calls produce as many records as one writer stores: if the disk took no time,"
    );
    println!("and at the rate of this disk.");
    Ok(())
}

fn measure(arguments: &Arguments, call: Call, in_flight: usize) -> Result<Measurement, Box<dyn Error>> {
    let directory = tempfile::tempdir_in(&arguments.directory)?;
    let mut leaders = Leaders::start(directory.path(), arguments.logs, call.record_bytes)?;
    for log in (0..arguments.logs).cycle().take(in_flight) {
        leaders.append(PartitionId(log));
    }
    leaders.run_for(WARM_UP)?;
    let begun = Instant::now();
    let cpu_before = writer_cpu_seconds()?;
    let records = leaders.run_for(Duration::from_secs(arguments.duration.into()))?;
    Ok(Measurement {
        records: records as f64,
        seconds: begun.elapsed().as_secs_f64(),
        cpu_seconds: writer_cpu_seconds()? - cpu_before,
    })
}

impl Leaders {
    fn start(directory: &Path, logs: u16, record_bytes: usize) -> Result<Self, Box<dyn Error>> {
        let server = LogServer::open(directory, LogServerOptions::default())?;
        server.use_current_format();
        let (sender, replies) = mpsc::channel();
        let empty = Log { next: Lsn::FIRST, committed: Lsn::FIRST, trimmed: Lsn::ZERO };
        Ok(Self {
            server,
            payload: (0..record_bytes).map(|_| rand::random()).collect(),
            logs: vec![empty; logs.into()],
            sender,
            replies,
            next_trim: Instant::now() + TRIM_INTERVAL,
        })
    }

    /// Appends a record for each one that is stored, and returns their number.
    fn run_for(&mut self, duration: Duration) -> Result<u64, Box<dyn Error>> {
        let end = Instant::now() + duration;
        let mut stored = 0;
        loop {
            let reply = self.replies.recv_timeout(REPLY_TIMEOUT)?;
            let AppendOutcome::Stored { tail } = reply.outcome else {
                return Err(format!("cannot append a record: {:?}", reply.outcome).into());
            };
            self.logs[usize::from(reply.partition.0)].committed = tail;
            stored += 1;
            self.append(reply.partition);
            let now = Instant::now();
            if self.next_trim <= now {
                self.next_trim = now + TRIM_INTERVAL;
                self.logs.iter_mut().for_each(|log| log.trimmed = log.committed);
            }
            if end <= now {
                return Ok(stored);
            }
        }
    }

    fn append(&mut self, partition: PartitionId) {
        let log = &mut self.logs[usize::from(partition.0)];
        let payload = Bytes::copy_from_slice(&self.payload);
        let request = AppendRequest {
            partition,
            epoch: EPOCH,
            base: Lsn::FIRST,
            first: log.next,
            committed: log.committed,
            trimmed: log.trimmed,
            probe: false,
            reserve: false,
            recovery: None,
            records: Arc::new([Record::new(partition, EPOCH, log.next, payload)]),
        };
        log.next = log.next.next();
        let sender = self.sender.clone();
        // The receiver is gone after the measurement.
        let reply = move |reply| _ = sender.send(reply);
        self.server.append(request, Box::new(reply));
    }
}

/// The user and system time of the writer's thread: fields 14 and 15 in proc_pid_stat(5).
fn writer_cpu_seconds() -> Result<f64, Box<dyn Error>> {
    for thread in fs::read_dir("/proc/self/task")? {
        // Other threads can end meanwhile.
        let stat = fs::read_to_string(thread?.path().join("stat")).unwrap_or_default();
        if let Some((_, fields)) = stat.split_once("(log-writer) ") {
            let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<f64>);
            return Ok(ticks.sum::<Result<f64, _>>()? / TICKS_PER_SECOND);
        }
    }
    Err("cannot find the thread 'log-writer' in /proc/self/task".into())
}
