//! The kinds of calls.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::ValueEnum;
use rand::Rng;

/// The number of keys that [`Workload::Counter`] uses.
const KEYS: u32 = 1000;

/// A kind of call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// A handler that returns at once.
    Echo,
    /// A handler with three journaled steps.
    Steps,
    /// Increments one of a thousand counters.
    Counter,
    /// Increments always the same counter.
    Hot,
    /// A handler that calls ten others.
    Fanout,
    /// A handler that sleeps.
    Sleep,
    /// A handler with three journaled results of `--bytes`.
    Results,
    /// A handler that fails until `/Bench/recover` is called.
    Flaky,
    /// The same for one key of an object.
    Queued,
    /// A handler that sleeps until `--until`.
    Wake,
    /// A handler that counts its calls. With `--until`, a send is delayed until then.
    Finish,
}

/// What workloads send.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Parameters {
    /// Milliseconds that the sleep workload sleeps.
    #[arg(long, default_value_t = 100)]
    sleep_ms: u64,
    /// Size of each result of the results workload.
    #[arg(long, default_value_t = 10_000)]
    bytes: usize,
    /// Bytes of random white space after each input.
    #[arg(long, default_value_t = 0)]
    padding: usize,
    /// The end of a wait, in milliseconds since the epoch.
    #[arg(long, default_value_t = 0)]
    until: u64,
    /// Send invocations instead of waiting for their results.
    #[arg(long)]
    send: bool,
    /// Give each call a random idempotency key.
    #[arg(long)]
    pub idempotent: bool,
}

impl Workload {
    /// The path and the body of a call.
    pub fn request(self, random: &mut impl Rng, parameters: Parameters) -> (String, String) {
        let number = random.random_range(0..1_000_000u32).to_string();
        let (mut path, mut body) = match self {
            Workload::Echo => ("/Bench/echo".to_owned(), number),
            Workload::Steps => ("/Bench/steps".to_owned(), number),
            Workload::Counter => (counter(random.random_range(0..KEYS)), "1".to_owned()),
            Workload::Hot => ("/BenchCounter/hot/add".to_owned(), "1".to_owned()),
            Workload::Fanout => ("/Bench/fanout".to_owned(), number),
            Workload::Sleep => ("/Bench/sleep".to_owned(), parameters.sleep_ms.to_string()),
            Workload::Results => ("/Bench/results".to_owned(), parameters.bytes.to_string()),
            Workload::Flaky => ("/Bench/flaky".to_owned(), number),
            Workload::Queued => ("/BenchCounter/queued/pass".to_owned(), number),
            Workload::Wake => ("/Bench/wake".to_owned(), parameters.until.to_string()),
            Workload::Finish => ("/Bench/finish".to_owned(), number),
        };
        if parameters.send {
            path.push_str("/send");
            let until = UNIX_EPOCH + Duration::from_millis(parameters.until);
            if let (Workload::Finish, Ok(delay)) = (self, until.duration_since(SystemTime::now())) {
                path = format!("{path}?delay={}ms", delay.as_millis());
            }
        }
        body.push_str(&white_space(random, parameters.padding));
        (path, body)
    }

    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value()
            .map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

fn counter(key: u32) -> String {
    format!("/BenchCounter/key-{key}/add")
}

/// Text that JSON ignores.
fn white_space(random: &mut impl Rng, bytes: usize) -> String {
    let mut text = vec![0; bytes];
    random.fill_bytes(&mut text);
    for byte in &mut text {
        *byte = b" \t\r\n"[usize::from(*byte % 4)];
    }
    String::from_utf8(text).expect("white space is ASCII")
}
