//! The kinds of calls.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::ValueEnum;
use rand::RngExt;

/// The number of keys that [`Workload::Counter`] uses.
const KEYS: u32 = 1000;
/// The number of keys that [`Workload::Document`] uses for each size.
const DOCUMENTS: u64 = 100;

/// A kind of call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// A handler that returns at once.
    Echo,
    /// A handler with three journaled steps.
    Steps,
    /// The same with steps of 10 ms.
    SlowSteps,
    /// A workflow with three steps and a new key.
    Workflow,
    /// The same, and the workflow stores `--bytes` of state.
    Order,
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
    /// Changes a few bytes in one of a hundred values of `--bytes`, and returns the value.
    Document,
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
    /// Size of each result of the results and document workloads, and of the state of an order.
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

/// A request, and what is known about its result.
pub struct Call {
    /// The path at the ingress.
    pub path: String,
    /// The input, as JSON.
    pub body: String,
    /// What the response must contain.
    pub expected: Expected,
}

/// The body of a correct response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// Exactly this number.
    Number(u64),
    /// Any number, because it depends on other calls.
    Count,
    /// A string of this length.
    Text(usize),
    /// The id of an invocation that was sent.
    Receipt,
}

impl Expected {
    /// Whether `body` is correct.
    pub fn matches(self, body: &[u8]) -> bool {
        let number = || serde_json::from_slice::<u64>(body).ok();
        match self {
            Expected::Number(expected) => number() == Some(expected),
            Expected::Count => number().is_some(),
            Expected::Text(bytes) => matches!(body, [b'"', text @ .., b'"'] if text.len() == bytes),
            Expected::Receipt => body.windows(5).any(|part| part == b"\"inv_"),
        }
    }
}

impl Workload {
    /// Returns the next call.
    pub fn call(self, random: &mut impl RngExt, parameters: Parameters) -> Call {
        use Expected::{Count, Number, Text};
        let number = random.random_range(0..1_000_000u64);
        let sleep = parameters.sleep_ms;
        let bytes = parameters.bytes as u64;
        let steps = Number(3 * number + 6);
        let bench = |handler| format!("/Bench/{handler}");
        let (mut path, input, mut expected) = match self {
            Workload::Echo => (bench("echo"), number, Number(number)),
            Workload::Steps => (bench("steps"), number, steps),
            Workload::SlowSteps => (bench("slow_steps"), number, steps),
            Workload::Workflow => (workflow(random.random()), number, steps),
            Workload::Order => (order(random.random()), bytes, Number(3 * bytes + 6)),
            Workload::Counter => (counter(random.random_range(0..KEYS)), 1, Count),
            Workload::Hot => ("/BenchCounter/hot/add".to_owned(), 1, Count),
            Workload::Fanout => (bench("fanout"), number, Number(10 * number + 45)),
            Workload::Sleep => (bench("sleep"), sleep, Number(sleep)),
            Workload::Results => (bench("results"), bytes, Number(3 * bytes)),
            Workload::Document => (document(number, bytes), bytes, Text(parameters.bytes)),
            Workload::Flaky => (bench("flaky"), number, Count),
            Workload::Queued => ("/BenchCounter/queued/pass".to_owned(), number, Count),
            Workload::Wake => (bench("wake"), parameters.until, Count),
            Workload::Finish => (bench("finish"), number, Count),
        };
        if parameters.send {
            path.push_str("/send");
            expected = Expected::Receipt;
            let until = UNIX_EPOCH + Duration::from_millis(parameters.until);
            if let (Workload::Finish, Ok(delay)) = (self, until.duration_since(SystemTime::now())) {
                path = format!("{path}?delay={}ms", delay.as_millis());
            }
        }
        let body = format!("{input}{}", white_space(random, parameters.padding));
        Call { path, body, expected }
    }

    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

fn counter(key: u32) -> String {
    format!("/BenchCounter/key-{key}/add")
}

fn workflow(key: u64) -> String {
    format!("/BenchWorkflow/{key}/run")
}

fn order(key: u64) -> String {
    format!("/BenchOrder/{key}/run")
}

fn document(number: u64, bytes: u64) -> String {
    format!("/BenchDocument/{bytes}-{}/edit", number % DOCUMENTS)
}

/// Text that JSON ignores.
fn white_space(random: &mut impl RngExt, bytes: usize) -> String {
    let mut text = vec![0; bytes];
    random.fill_bytes(&mut text);
    for byte in &mut text {
        *byte = b" \t\r\n"[usize::from(*byte % 4)];
    }
    String::from_utf8(text).expect("white space is ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_result_does_not_match() {
        let cases = [
            (Expected::Number(7), "7", "8"),
            (Expected::Count, "7", "null"),
            (Expected::Text(2), r#""ab""#, r#""a""#),
            (Expected::Receipt, r#"{"invocationId":"inv_1"}"#, "{}"),
        ];
        for (expected, right, wrong) in cases {
            assert!(expected.matches(right.as_bytes()), "{right}");
            assert!(!expected.matches(wrong.as_bytes()), "{wrong}");
            assert!(!expected.matches(b""), "{expected:?}");
        }
    }
}
