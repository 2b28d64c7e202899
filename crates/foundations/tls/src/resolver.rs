//! Resolves the names of nodes and opens TCP connections to them.
//!
//! A slow or failing name server must not separate healthy nodes. Therefore a lookup continues if the
//! connection attempt that began it times out, and the last answer stays in use until there is a new
//! one. Start at [`open`], and at [`current_ips`] for the other direction.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use abide_input::address::host_of;
use dns_lookup::{LookupError, LookupErrorKind};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a connection attempt waits for a new answer if it knows an earlier one.
const NEW_ANSWER_WAIT: Duration = Duration::from_millis(50);
/// How long after the beginning of a lookup [`current_ips`] waits for its answer. Shorter than a handshake between nodes.
const CURRENT_ANSWER_WAIT: Duration = Duration::from_millis(500);
/// How long [`current_ips`] uses an answer without asking again. This limits the lookups that strangers can cause.
const CURRENT_FOR: Duration = Duration::from_millis(500);
/// Maximum number of remembered names. Far above the number of nodes.
const NAMES_MAX: usize = 4096;

static RESOLVER: LazyLock<Resolver> = LazyLock::new(|| Resolver::new(|address| Box::pin(look_up(address))));

/// Connects to the `host:port` of a node.
///
/// # Errors
/// The name is unknown, or the node does not accept the connection.
pub async fn open(address: &str) -> io::Result<TcpStream> {
    let addresses = RESOLVER.resolve(address).await?;
    let stream = TcpStream::connect(&addresses[..]).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The IP addresses that the `host:port` of a node stands for. The last answer stays in use while the name server is
/// slow or fails, but not after it has said that the name is gone: another pod may have the address by then.
pub async fn current_ips(address: &str) -> Vec<IpAddr> {
    let addresses = RESOLVER.current(address).await;
    addresses.iter().map(|address| address.ip().to_canonical()).collect()
}

/// Fails with [`io::ErrorKind::NotFound`] if the name does not exist. The standard library would not tell that from a
/// failure of the name server.
async fn look_up(address: String) -> io::Result<Vec<SocketAddr>> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let port = port.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the address has no port"))?;
    let classify = |error: LookupError| match error.kind() {
        LookupErrorKind::NoName | LookupErrorKind::NoData => io::Error::new(io::ErrorKind::NotFound, error),
        _ => error.into(),
    };
    let blocking = move || {
        let ips = dns_lookup::lookup_host(host_of(&address)).map_err(classify)?;
        Ok(ips.map(|ip| SocketAddr::new(ip, port)).collect())
    };
    tokio::task::spawn_blocking(blocking).await?
}

type Lookup = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;
type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// Looks names up and remembers the answers. Clones share them.
#[derive(Clone)]
struct Resolver(Arc<Inner>);

struct Inner {
    look_up: Box<dyn Fn(String) -> Lookup + Send + Sync>,
    names: Mutex<HashMap<String, Name>>,
}

#[derive(Default)]
struct Name {
    /// The last addresses.
    known: Vec<SocketAddr>,
    /// Whether the name server has said since then that the name does not exist.
    is_gone: bool,
    /// When the last lookup has ended.
    answered_at: Option<Instant>,
    lookup: Option<BegunLookup>,
}

#[derive(Clone)]
struct BegunLookup {
    at: Instant,
    answer: watch::Receiver<Option<Answer>>,
}

impl Name {
    fn record(&mut self, answer: &io::Result<Vec<SocketAddr>>) {
        self.answered_at = Some(Instant::now());
        match answer {
            Ok(addresses) => {
                self.known.clone_from(addresses);
                self.is_gone = false;
            }
            Err(error) => self.is_gone |= error.kind() == io::ErrorKind::NotFound,
        }
    }
}

impl Resolver {
    fn new(look_up: impl Fn(String) -> Lookup + Send + Sync + 'static) -> Self {
        Self(Arc::new(Inner { look_up: Box::new(look_up), names: Mutex::default() }))
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let (known, mut lookup) = self.begin(address);
        let answer = async {
            let answer = lookup.answer.wait_for(Option::is_some).await;
            let answer = answer.ok().and_then(|answer| answer.clone());
            // The runtime of the lookup has ended.
            let answer = answer.ok_or(io::ErrorKind::Interrupted)?;
            answer.map_err(|error| io::Error::new(error.kind(), error))
        };
        if known.is_empty() {
            return answer.await;
        }
        match timeout(NEW_ANSWER_WAIT, answer).await {
            Ok(Ok(addresses)) => Ok(addresses),
            Ok(Err(_)) | Err(_) => Ok(known),
        }
    }

    async fn current(&self, address: &str) -> Vec<SocketAddr> {
        if let Ok(address) = address.parse() {
            return vec![address];
        }
        let answered_at = self.0.names.lock().get(address).and_then(|name| name.answered_at);
        if answered_at.is_none_or(|at| at.elapsed() > CURRENT_FOR) {
            let (_, mut lookup) = self.begin(address);
            let answered = lookup.answer.wait_for(Option::is_some);
            let _ = timeout_at(lookup.at + CURRENT_ANSWER_WAIT, answered).await.map(drop);
        }
        let names = self.0.names.lock();
        let name = names.get(address).filter(|name| !name.is_gone);
        name.map(|name| name.known.clone()).unwrap_or_default()
    }

    /// Returns the last addresses of a name, and the running lookup. Begins one if there is none.
    fn begin(&self, name: &str) -> (Vec<SocketAddr>, BegunLookup) {
        let mut names = self.0.names.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(name) {
            names.clear();
        }
        let entry = names.entry(name.to_owned()).or_default();
        // The channel is closed when the lookup has ended.
        if let Some(lookup) = &entry.lookup
            && lookup.answer.has_changed().is_ok()
        {
            return (entry.known.clone(), lookup.clone());
        }
        let (answered, answer) = watch::channel(None);
        let lookup = BegunLookup { at: Instant::now(), answer };
        entry.lookup = Some(lookup.clone());
        let known = entry.known.clone();
        drop(names);
        let resolver = self.clone();
        let name = name.to_owned();
        tokio::spawn(async move {
            let answer = (resolver.0.look_up)(name.clone()).await;
            if let Some(entry) = resolver.0.names.lock().get_mut(&name) {
                entry.record(&answer);
            }
            answered.send_replace(Some(answer.map_err(Arc::new)));
        });
        (known, lookup)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    /// A resolver whose lookups wait for the next answer.
    fn resolver() -> (mpsc::UnboundedSender<io::Result<SocketAddr>>, Resolver) {
        let (answer, answers) = mpsc::unbounded_channel::<io::Result<SocketAddr>>();
        let answers = Arc::new(tokio::sync::Mutex::new(answers));
        let resolver = Resolver::new(move |_| {
            let answers = answers.clone();
            Box::pin(async move { Ok(vec![answers.lock().await.recv().await.unwrap()?]) })
        });
        (answer, resolver)
    }

    #[tokio::test]
    async fn a_lookup_outlives_the_connection_attempt() {
        let (answer, resolver) = resolver();
        let address: SocketAddr = "192.0.2.1:5122".parse().unwrap();
        let late = timeout(Duration::ZERO, resolver.resolve("n1:5122")).await;
        assert!(late.is_err(), "the name server has not answered");
        answer.send(Ok(address)).unwrap();
        assert_eq!(resolver.resolve("n1:5122").await.unwrap(), [address]);
        // The name server does not answer any more.
        assert_eq!(resolver.resolve("n1:5122").await.unwrap(), [address]);
        answer.send(Err(io::ErrorKind::NotFound.into())).unwrap();
        assert_eq!(resolver.resolve("n1:5122").await.unwrap(), [address]);
    }

    #[tokio::test]
    async fn a_new_answer_replaces_the_last_one() {
        let (answer, resolver) = resolver();
        for address in ["192.0.2.1:5122", "192.0.2.2:5122"] {
            let address: SocketAddr = address.parse().unwrap();
            answer.send(Ok(address)).unwrap();
            // On a busy machine, the last answer can be used once more.
            while resolver.resolve("n1:5122").await.unwrap() != [address] {}
        }
        assert!(resolver.resolve("192.0.2.3:5122").await.is_ok());
    }

    #[tokio::test]
    async fn an_address_is_current_while_the_name_server_fails_but_not_after_the_name_is_gone() {
        let (answer, resolver) = resolver();
        let address: SocketAddr = "192.0.2.1:5122".parse().unwrap();
        let current_after = async |next: Option<io::Result<SocketAddr>>| {
            resolver.0.names.lock().values_mut().for_each(|name| name.answered_at = None);
            if let Some(next) = next {
                answer.send(next).unwrap();
            }
            resolver.current("n1:5122").await
        };
        assert_eq!(current_after(Some(Ok(address))).await, [address]);
        assert_eq!(current_after(Some(Err(io::ErrorKind::Other.into()))).await, [address]);
        assert_eq!(current_after(Some(Err(io::ErrorKind::NotFound.into()))).await, []);
        assert_eq!(current_after(Some(Err(io::ErrorKind::Other.into()))).await, []);
        assert_eq!(current_after(Some(Ok(address))).await, [address]);
        assert_eq!(current_after(None).await, [address], "the name server is silent");
    }

    #[tokio::test]
    async fn an_unknown_name_is_an_error() {
        let (answer, resolver) = resolver();
        answer.send(Err(io::ErrorKind::NotFound.into())).unwrap();
        let error = resolver.resolve("n1:5122").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
