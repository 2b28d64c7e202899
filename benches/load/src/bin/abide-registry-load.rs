//! Measures the instance registry: many instances with heartbeats, and many subscribers.
//!
//! Prints one line of JSON with the CPU time and the memory of the server, and with the delay from a registration to
//! the last subscriber that learns about it. Start at [`measure`].

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Parser;
use futures::{StreamExt as _, stream};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

#[path = "../process.rs"]
mod process;

/// Concurrent requests while the instances register.
const CONCURRENCY: usize = 64;
const INSTANCES: &str = "/api/v1/registry/instances";
const SERVICE: &str = "registry-load";
/// The ids of instances whose registration is measured.
const PROBE: &str = "probe-";

/// Measures the instance registry, and prints the result as one line of JSON.
#[derive(Parser)]
struct Arguments {
    /// Address of an ingress, as `host:port`. Can be repeated; instances and subscribers use all in turn.
    #[arg(long = "address", required = true)]
    addresses: Vec<String>,
    /// Number of instances.
    #[arg(long, default_value_t = 10_000)]
    instances: usize,
    /// Seconds between two heartbeats of an instance.
    #[arg(long, default_value_t = 10)]
    heartbeat: u64,
    /// Number of subscribers.
    #[arg(long, default_value_t = 1_000)]
    subscribers: usize,
    /// Seconds to measure. One more instance registers in each of them.
    #[arg(long, default_value_t = 30)]
    duration: usize,
    /// Id of a server process to measure. Can be repeated.
    #[arg(long = "pid")]
    pids: Vec<u32>,
}

struct Registry {
    client: Client<HttpConnector, Full<Bytes>>,
    addresses: Vec<String>,
    next: AtomicUsize,
    failures: AtomicU64,
    /// Number of leases that ended although their instances were alive.
    expired: AtomicU64,
}

#[tokio::main]
async fn main() -> ExitCode {
    match measure(&Arguments::parse()).await {
        Ok(line) => {
            println!("{line}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn measure(arguments: &Arguments) -> Result<serde_json::Value, io::Error> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let registry = Arc::new(Registry {
        client: Client::builder(TokioExecutor::new()).build(connector),
        addresses: arguments.addresses.clone(),
        next: AtomicUsize::new(0),
        failures: AtomicU64::new(0),
        expired: AtomicU64::new(0),
    });
    let (seen, mut arrivals) = mpsc::unbounded_channel();
    for number in 0..arguments.subscribers {
        let address = &arguments.addresses[number % arguments.addresses.len()];
        let socket = subscribe(address).await.map_err(io::Error::other)?;
        tokio::spawn(report_probes(socket, seen.clone()));
    }

    let begun = Instant::now();
    let ids = (0..arguments.instances).map(|number| format!("i{number}"));
    let registering = ids.map(|id| registry.register(id));
    stream::iter(registering).buffer_unordered(CONCURRENCY).collect::<Vec<()>>().await;
    let registered_in = begun.elapsed();
    let heartbeats = tokio::spawn(send_heartbeats(
        Arc::clone(&registry),
        arguments.instances,
        Duration::from_secs(arguments.heartbeat),
    ));
    // The subscribers still receive the instances.
    registry.delay(usize::MAX, arguments.subscribers, &mut arrivals).await;

    let begun = Instant::now();
    let before = process::usage(&arguments.pids);
    let mut delays = Vec::new();
    for second in 0..arguments.duration {
        tokio::time::sleep_until((begun + Duration::from_secs(second as u64)).into()).await;
        let delay = registry.delay(second, arguments.subscribers, &mut arrivals);
        delays.push(delay.await.as_secs_f64() * 1e3);
    }
    let took = begun.elapsed().as_secs_f64();
    let after = process::usage(&arguments.pids);
    heartbeats.abort();
    delays.sort_by(f64::total_cmp);
    Ok(json!({
        "instances": arguments.instances,
        "subscribers": arguments.subscribers,
        "registrations_per_second": (arguments.instances as f64 / registered_in.as_secs_f64()).round(),
        "expired": registry.expired.load(Ordering::Relaxed),
        "failures": registry.failures.load(Ordering::Relaxed),
        "cpu_cores": (after.cpu_seconds - before.cpu_seconds) / took,
        "written_bytes_per_second": ((after.written_bytes - before.written_bytes) as f64 / took).round(),
        "memory_mib": after.resident_bytes_max >> 20,
        "delay_ms": { "median": delays.get(delays.len() / 2), "max": delays.last() },
    }))
}

impl Registry {
    /// Registers an instance, and returns when the last subscriber knows it.
    async fn delay(
        &self,
        number: usize,
        subscribers: usize,
        arrivals: &mut mpsc::UnboundedReceiver<(usize, Instant)>,
    ) -> Duration {
        let begun = Instant::now();
        self.register(format!("{PROBE}{number}")).await;
        let mut last = begun;
        let mut missing = subscribers;
        while missing > 0 {
            let Some((seen, at)) = arrivals.recv().await else {
                break;
            };
            if seen == number {
                missing -= 1;
                last = last.max(at);
            }
        }
        last - begun
    }

    async fn register(&self, id: String) {
        let body = json!({ "serviceId": SERVICE, "instanceId": id, "ip": "10.0.0.7", "port": 9080 });
        let status = self.request(Method::POST, INSTANCES, body.to_string());
        self.expect(StatusCode::CREATED, status.await);
    }

    /// Sends a heartbeat. Registers the instance again if its lease has ended, as instances do.
    async fn renew(&self, id: String) {
        let path = format!("{INSTANCES}/{SERVICE}/{id}");
        let status = self.request(Method::PUT, &path, String::new()).await;
        if status == Some(StatusCode::NOT_FOUND) {
            self.expired.fetch_add(1, Ordering::Relaxed);
            return self.register(id).await;
        }
        self.expect(StatusCode::OK, status);
    }

    fn expect(&self, expected: StatusCode, status: Option<StatusCode>) {
        if status != Some(expected) && self.failures.fetch_add(1, Ordering::Relaxed) == 0 {
            eprintln!("the first failure: {status:?}");
        }
    }

    /// The status of the response. `None` if there was none.
    async fn request(&self, method: Method, path: &str, body: String) -> Option<StatusCode> {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        let address = &self.addresses[next % self.addresses.len()];
        let request =
            Request::builder().method(method).uri(format!("http://{address}{path}")).body(Full::new(Bytes::from(body)));
        let response = self.client.request(request.ok()?).await.ok()?;
        let status = response.status();
        response.into_body().collect().await.ok()?;
        Some(status)
    }
}

/// Sends the heartbeats of all instances, spread evenly.
async fn send_heartbeats(registry: Arc<Registry>, instances: usize, interval: Duration) {
    let begun = Instant::now();
    for number in 0..u32::MAX {
        let due = begun + interval.mul_f64(f64::from(number) / instances as f64);
        tokio::time::sleep_until(due.into()).await;
        let registry = Arc::clone(&registry);
        tokio::spawn(async move {
            registry.renew(format!("i{}", number as usize % instances)).await;
        });
    }
}

async fn subscribe(address: &str) -> Result<WebSocketStream<TcpStream>, SocketError> {
    let stream = TcpStream::connect(address).await?;
    let url = format!("ws://{address}/api/v1/discovery/subscribe/{SERVICE}");
    let (mut socket, _) = client_async(url, stream).await?;
    // The snapshot.
    let _ = socket.next().await;
    Ok(socket)
}

/// Reports when a subscriber learns about each probe.
async fn report_probes(mut socket: WebSocketStream<TcpStream>, seen: mpsc::UnboundedSender<(usize, Instant)>) {
    let label = format!("\"instanceId\":\"{PROBE}");
    while let Some(Ok(message)) = socket.next().await {
        let Message::Text(text) = message else {
            continue;
        };
        let at = Instant::now();
        // A snapshot after missed changes repeats earlier ones, which no measurement waits for.
        for found in text.split(&label).skip(1) {
            let number = found.split('"').next().unwrap_or_default();
            if let Ok(number) = number.parse() {
                let _ = seen.send((number, at));
            }
        }
    }
}
