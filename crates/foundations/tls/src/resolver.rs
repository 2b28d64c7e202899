//! Resolves the names of nodes and opens TCP connections to them.
//!
//! A slow or failing name server must not separate healthy nodes. Therefore a lookup continues if the
//! connection attempt that began it times out, and the last answer stays in use until there is a new
//! one. Start at [`open`].

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a connection attempt waits for a new answer if it knows an earlier one.
const NEW_ANSWER_WAIT: Duration = Duration::from_millis(50);
/// Maximum number of remembered names. Far above the number of nodes.
const NAMES_MAX: usize = 4096;

/// Connects to the `host:port` of a node.
///
/// # Errors
/// The name is unknown, or the node does not accept the connection.
pub async fn open(address: &str) -> io::Result<TcpStream> {
    static RESOLVER: LazyLock<Resolver> =
        LazyLock::new(|| Resolver::new(|name| Box::pin(async move { Ok(lookup_host(name).await?.collect()) })));
    let addresses = RESOLVER.resolve(address).await?;
    let stream = TcpStream::connect(&addresses[..]).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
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
    /// Receives the answer of the last lookup.
    lookup: Option<watch::Receiver<Option<Answer>>>,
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
            let answer = lookup.wait_for(Option::is_some).await;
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

    /// Returns the last addresses of a name, and the running lookup. Begins one if there is none.
    fn begin(&self, name: &str) -> (Vec<SocketAddr>, watch::Receiver<Option<Answer>>) {
        let mut names = self.0.names.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(name) {
            names.clear();
        }
        let entry = names.entry(name.to_owned()).or_default();
        // The channel is closed when the lookup has ended.
        if let Some(lookup) = &entry.lookup
            && lookup.has_changed().is_ok()
        {
            return (entry.known.clone(), lookup.clone());
        }
        let (answered, lookup) = watch::channel(None);
        entry.lookup = Some(lookup.clone());
        let known = entry.known.clone();
        drop(names);
        let resolver = self.clone();
        let name = name.to_owned();
        tokio::spawn(async move {
            let answer = (resolver.0.look_up)(name.clone()).await;
            if let Ok(addresses) = &answer
                && let Some(entry) = resolver.0.names.lock().get_mut(&name)
            {
                entry.known.clone_from(addresses);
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
    async fn an_unknown_name_is_an_error() {
        let (answer, resolver) = resolver();
        answer.send(Err(io::ErrorKind::NotFound.into())).unwrap();
        let error = resolver.resolve("n1:5122").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
