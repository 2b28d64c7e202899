//! A client that sends its whole body before it reads can read a refusal that precedes the end of that body.

use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use abide_test_cluster::observe::eventually;
use abide_test_cluster::{Certificates, Cluster, Options, success};
use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use http::{Method, Request, Uri};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use Framing::{Chunked, Length};

/// More than the buffers of a connection hold, so that the client can finish only if the node reads.
const LARGE: usize = 8 << 20;
/// Shorter than the timeout of idle connections.
const DEADLINE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_body_is_discarded_until_it_ends_or_its_client_is_silent() {
    let ingress = format!("request-size-limit = \"{} MiB\"", LARGE >> 20);
    let cluster = Cluster::start(1, Options { ingress, ..Options::small().with_partitions(1) }).await;
    let ingress = cluster.ingress(0);
    let admin = cluster.admin(0);
    let sending = async {
        for (base, path, bytes, status) in [
            (&ingress, "/restate/lookup", 2 * LARGE, 413),
            (&admin, "/deployments", 2 * LARGE, 413),
            (&ingress, "/Nope/hi", LARGE, 404),
        ] {
            for framing in [Length, Chunked] {
                let upload = Upload::new(base, path, bytes, framing);
                upload.expect(status, async || upload.connect().await).await;
            }
        }
    };
    let silent = Upload::new(&ingress, "/Nope/hi", LARGE, Length);
    let connection_closes = async {
        let mut stream = silent.connect().await;
        let mut response = String::new();
        stream.write_all(silent.http1_head().as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    };
    let stream_closes = async {
        let (response, mut body) = silent.begin_http2(silent.connect().await).await.unwrap();
        assert_eq!(response.await.unwrap().status(), 404);
        let is_reset = poll_fn(|context| Poll::Ready(body.poll_reset(context).is_ready())).await;
        assert!(!is_reset, "the response does not wait for the end of the discarding");
        poll_fn(|context| body.poll_reset(context)).await.unwrap();
    };
    tokio::join!(
        sending,
        async { timeout(DEADLINE, connection_closes).await.expect("the node closes a silent connection") },
        async { timeout(DEADLINE, stream_closes).await.expect("the node resets a silent stream") },
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_a_token_reads_401_after_its_body() {
    let mut cluster = Cluster::prepare(1, Options::small().with_partitions(1));
    let certificates = Certificates::create(&cluster).await;
    let mut variables = certificates.variables(cluster.name(0), "required");
    variables.push(("ABIDE_ACCESS__MODE".to_owned(), "required".to_owned()));
    cluster.set_environment(0, variables);
    cluster.start_node(0);
    let api = certificates.client(DEADLINE);
    let connector = certificates.connector();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    for (base, path) in [(cluster.ingress(0), "/Greeter/greet"), (cluster.admin(0), "/deployments")] {
        let base = base.replace("http", "https");
        let health = format!("{base}/health");
        eventually(&health, async || success(api.request(Method::GET, &health, &[], "").await)).await;
        for bytes in [2, LARGE] {
            let upload = Upload::new(&base, path, bytes, Length);
            upload.expect(401, async || connector.connect(name.clone(), upload.connect().await).await.unwrap()).await;
        }
    }
}

/// A connection with or without TLS.
trait Io: AsyncRead + AsyncWrite + Unpin + Send + 'static {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Io for T {}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Framing {
    Length,
    /// In HTTP/2, the head only omits the length.
    Chunked,
}

#[derive(Debug)]
struct Upload {
    uri: Uri,
    bytes: usize,
    framing: Framing,
}

impl Upload {
    fn new(base: &str, path: &str, bytes: usize, framing: Framing) -> Self {
        Self { uri: format!("{base}{path}").parse().unwrap(), bytes, framing }
    }

    async fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.uri.authority().unwrap().as_str()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream
    }

    /// Sends the request in both versions of HTTP.
    async fn expect<S: Io>(&self, status: u16, connect: impl AsyncFn() -> S) {
        let found = timeout(DEADLINE, self.send_http1(connect().await)).await;
        assert!(matches!(found, Ok(Ok(answered)) if answered == status), "{self:?} in HTTP/1.1: {found:?}");
        let found = timeout(DEADLINE, self.send_http2(connect().await)).await;
        assert!(matches!(found, Ok(Ok(answered)) if answered == status), "{self:?} in HTTP/2: {found:?}");
    }

    async fn send_http1(&self, mut stream: impl Io) -> io::Result<u16> {
        let end = if self.framing == Chunked { "\r\n0\r\n\r\n" } else { "" };
        let request = self.http1_head() + &" ".repeat(self.bytes) + end;
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut start = *b"HTTP/1.1 000";
        stream.read_exact(&mut start).await?;
        String::from_utf8_lossy(&start).trim_start_matches("HTTP/1.1 ").parse::<u16>().map_err(io::Error::other)
    }

    fn http1_head(&self) -> String {
        let path = self.uri.path();
        let host = self.uri.authority().unwrap();
        let framing = match self.framing {
            Length => format!("content-length: {}\r\n\r\n", self.bytes),
            Chunked => format!("transfer-encoding: chunked\r\n\r\n{:x}\r\n", self.bytes),
        };
        format!("POST {path} HTTP/1.1\r\nhost: {host}\r\ncontent-type: application/json\r\n{framing}")
    }

    /// Fails if the node resets the stream before the end of the body, as curl does.
    async fn send_http2(&self, stream: impl Io) -> Result<u16, h2::Error> {
        let mut rest = Bytes::from(" ".repeat(self.bytes));
        let (response, mut body) = self.begin_http2(stream).await?;
        // The node decides on the head alone, even if the body is tiny.
        sleep(Duration::from_millis(20)).await;
        while !rest.is_empty() {
            body.reserve_capacity(rest.len());
            let granted = poll_fn(|context| body.poll_capacity(context)).await.ok_or(h2::Reason::STREAM_CLOSED)??;
            let piece = rest.split_to(granted.min(rest.len()));
            body.send_data(piece, rest.is_empty())?;
        }
        let mut response = response.await?;
        while response.body_mut().data().await.transpose()?.is_some() {}
        Ok(response.status().as_u16())
    }

    async fn begin_http2(&self, stream: impl Io) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let (client, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        let mut head = Request::post(self.uri.clone()).header("content-type", "application/json");
        if self.framing == Length {
            head = head.header("content-length", self.bytes);
        }
        client.ready().await?.send_request(head.body(()).unwrap(), false)
    }
}
