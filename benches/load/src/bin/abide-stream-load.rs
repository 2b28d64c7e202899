//! Measures any server of the Durable Streams protocol, and prints one line of JSON. `benches/compare` runs it.
//!
//! Each writer and reader has a connection of its own. They take the servers in turns, and stay with the one to which
//! they are redirected. Start at [`main`].

use std::error::Error;
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand};
use futures::future::try_join_all;
use hdrhistogram::Histogram;
use http::Uri;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const APPEND_BYTES: usize = 100;
const WARMUP: Duration = Duration::from_secs(2);
/// The pause between two appends whose delay is measured.
const TOKEN_INTERVAL: Duration = Duration::from_millis(20);

/// Measure a server of the Durable Streams protocol.
#[derive(Parser)]
struct Options {
    /// URL of each node, to which the name of a stream is appended; `{key}` becomes a number
    #[arg(long, value_delimiter = ',', required = true)]
    urls: Vec<String>,
    /// Seconds to measure
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    #[command(subcommand)]
    load: Load,
}

#[derive(Subcommand)]
enum Load {
    /// Count the appends of writers that each wait for their last one
    Appends {
        #[arg(long, default_value_t = 500)]
        writers: usize,
        #[arg(long, default_value_t = 500)]
        streams: usize,
    },
    /// Measure the delay from an append to each reader of its stream
    Delay {
        #[arg(long, default_value_t = 100)]
        readers: usize,
    },
}

/// A connection for the requests to one stream.
struct Connection {
    uri: Uri,
    socket: TcpStream,
    /// What has arrived after the head of the last response.
    received: Vec<u8>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Options::parse();
    let name = rand::random::<u32>();
    let url = |client: usize, stream: usize| {
        let base = &options.urls[client % options.urls.len()];
        format!("{}{name}", base.replace("{key}", &stream.to_string()))
    };
    let from = Instant::now() + WARMUP;
    let until = from + Duration::from_secs(options.seconds);
    let line = match options.load {
        Load::Appends { writers, streams } => {
            let counts =
                try_join_all((0..writers).map(|writer| write(url(writer, writer % streams), from, until))).await?;
            let (accepted, refused) = counts.iter().fold((0, 0), |sum, count| (sum.0 + count.0, sum.1 + count.1));
            json!({ "rate": accepted / options.seconds, "refused": refused })
        }
        Load::Delay { readers } => measure_delay(|client| url(client, 0), readers, from, until).await?,
    };
    println!("{line}");
    Ok(())
}

/// Returns the accepted and the refused appends.
async fn write(url: String, from: Instant, until: Instant) -> Result<(u64, u64)> {
    let mut connection = Connection::create(&url).await?;
    let body = "x".repeat(APPEND_BYTES);
    let mut counts = (0, 0);
    while Instant::now() < until {
        let status = connection.request("POST", "", "", &body).await?;
        let counted = u64::from((from..until).contains(&Instant::now()));
        match status {
            200 | 204 => counts.0 += counted,
            429 | 503 => {
                counts.1 += counted;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            _ => return Err(format!("an append has the status {status}").into()),
        }
    }
    Ok(counts)
}

async fn measure_delay(url: impl Fn(usize) -> String, readers: usize, from: Instant, until: Instant) -> Result<Value> {
    let begun = Instant::now();
    let mut writer = Connection::create(&url(0)).await?;
    let mut connections = Vec::new();
    for number in 0..readers {
        let mut reader = Connection::open(&url(number)).await?;
        match reader.request("GET", "?offset=-1&live=sse", "", "").await? {
            200 => connections.push(reader),
            status => return Err(format!("a reader has the status {status}").into()),
        }
    }
    let write = async {
        let mut appends = 0;
        let mut counted = 0;
        while Instant::now() < until {
            tokio::time::sleep(TOKEN_INTERVAL).await;
            let sent = Instant::now();
            appends += 1;
            counted += u64::from(from <= sent);
            let token = format!("<{}>", (sent - begun).as_micros());
            writer.request("POST", "", "", &format!("{token:APPEND_BYTES$}")).await?;
        }
        writer.request("POST", "", "stream-closed: true\r\n", "").await?;
        Result::Ok((appends, counted))
    };
    let reads = try_join_all(connections.into_iter().map(|connection| connection.read_delays(begun, from)));
    let ((appends, tokens), delays) = tokio::try_join!(write, reads)?;
    let mut all = Histogram::<u64>::new(3)?;
    delays.concat().into_iter().try_for_each(|delay| all.record(delay))?;
    if all.len() != tokens * readers as u64 {
        return Err(format!("{readers} readers have received {} of {tokens} tokens", all.len()).into());
    }
    let millis = |quantile| all.value_at_quantile(quantile) as f64 / 1000.0;
    Ok(json!({ "appends": appends, "p50_ms": millis(0.5), "p99_ms": millis(0.99) }))
}

impl Connection {
    async fn open(url: &str) -> Result<Self> {
        let uri: Uri = url.parse()?;
        let socket = TcpStream::connect(uri.authority().ok_or("a URL needs a host")?.as_str()).await?;
        socket.set_nodelay(true)?;
        Ok(Self { uri, socket, received: Vec::new() })
    }

    async fn create(url: &str) -> Result<Self> {
        let mut connection = Self::open(url).await?;
        loop {
            match connection.request("PUT", "", "", "").await? {
                200 | 201 => return Ok(connection),
                429 => tokio::time::sleep(Duration::from_millis(100)).await,
                status => return Err(format!("cannot create {url}: status {status}").into()),
            }
        }
    }

    /// Returns the status. Each line of `headers` ends with `\r\n`.
    async fn request(&mut self, method: &str, query: &str, headers: &str, body: &str) -> Result<u16> {
        loop {
            let host = self.uri.authority().ok_or("a URL needs a host")?;
            let path = self.uri.path();
            let request = format!(
                "{method} {path}{query} HTTP/1.1\r\nhost: {host}\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n{headers}\r\n{body}",
                body.len()
            );
            self.socket.write_all(request.as_bytes()).await?;
            match self.read_response().await? {
                (307, Some(location)) => *self = Self::open(&location).await?,
                (status, _) => return Ok(status),
            }
        }
    }

    /// Returns the status and the location. Skips a body whose length is known.
    async fn read_response(&mut self) -> Result<(u16, Option<String>)> {
        loop {
            let mut headers = [httparse::EMPTY_HEADER; 32];
            let mut response = httparse::Response::new(&mut headers);
            if let httparse::Status::Complete(head) = response.parse(&self.received)? {
                let header = |name| {
                    let found = response.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
                    found.map(|header| String::from_utf8_lossy(header.value).into_owned())
                };
                let length = head + header("content-length").map_or(Ok(0), |value| value.parse())?;
                if length <= self.received.len() {
                    let answer = (response.code.unwrap_or_default(), header("location"));
                    self.received.drain(..length);
                    return Ok(answer);
                }
            }
            self.receive().await?;
        }
    }

    async fn receive(&mut self) -> Result<()> {
        self.received.reserve(4096);
        match self.socket.read_buf(&mut self.received).await? {
            0 => Err("the server has closed a connection".into()),
            _ => Ok(()),
        }
    }

    /// The delays of the tokens that were sent after `from`, in microseconds. A token is the time since `begun` in
    /// angle brackets.
    async fn read_delays(mut self, begun: Instant, from: Instant) -> Result<Vec<u64>> {
        let mut delays = Vec::new();
        loop {
            let now = begun.elapsed().as_micros();
            let text = std::str::from_utf8(&self.received)?;
            for (token, _) in text.split('<').skip(1).filter_map(|part| part.split_once('>')) {
                let sent: u128 = token.parse()?;
                delays.extend(((from - begun).as_micros() <= sent).then(|| (now - sent) as u64));
            }
            if text.contains("streamClosed") {
                return Ok(delays);
            }
            let done = text.rfind('>').map_or(0, |at| at + 1);
            self.received.drain(..done);
            self.receive().await?;
        }
    }
}
