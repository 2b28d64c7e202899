//! Finds the server that can handle a request, which is usually the leader.
//!
//! A request proceeds in *rounds*. Each round asks the last known leader, the server in this process, and then all
//! other known servers. If a server names the leader, that leader is asked next. Start at [`Route::call`].

use std::collections::VecDeque;
use std::error::Error as _;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use crate::connector::Channel;
use abide_pacing::Backoff;
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::metadata_client::MetadataClient;
use abide_types::{Role, error_chain};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Code, Response, Status};

use crate::options::MetadataOptions;
use crate::server::Core;
use crate::transport::{Channels, host_and_port};
use crate::view::View;

/// The maximum number of redirects that a request follows in one round. Two servers may name each other as the leader.
const HINTS_MAX: u32 = 3;
/// The maximum number of servers whose errors a failed request reports.
const ERRORS_MAX: usize = 8;

/// The known servers and the connections to them.
pub(crate) struct Route {
    pub(crate) options: MetadataOptions,
    pub(crate) channels: Arc<Channels>,
    pub(crate) fingerprint: u64,
    pub(crate) local: Option<Arc<Core>>,
    pub(crate) view: watch::Sender<Arc<View>>,
    /// Why the node must restart; set when the cluster was recovered without this client.
    pub(crate) superseded: watch::Sender<Option<String>>,
    leader: Mutex<Option<String>>,
}

/// A request to a metadata server.
pub(crate) trait Operation: Sync {
    type Reply: Send;
    type Done: Send;

    /// Whether the request is sent to a second server while the first has not answered. It must then take effect only
    /// once, even if several servers execute it at the same time.
    fn is_hedged(&self) -> bool {
        true
    }

    /// Calls the server in this process.
    fn local(&self, core: &Core) -> impl Future<Output = Self::Reply> + Send;

    /// Calls another server.
    fn remote(
        &self,
        client: MetadataClient<Channel>,
        fingerprint: u64,
        timeout: Duration,
    ) -> impl Future<Output = Result<Response<Self::Reply>, Status>> + Send;

    /// Interprets the response.
    fn outcome(&self, reply: Self::Reply) -> Outcome<Self::Done>;
}

/// The result of a request to one server.
pub(crate) enum Outcome<T> {
    Done(T),
    /// Not executed: this server is not the leader.
    NotLeader(pb::NotLeader),
    /// Not executed: retry later.
    NotYet(&'static str),
    /// The request may have been executed.
    Undecided,
}

/// Why a request failed. `NotDone` means that no server executed it before the deadline, and `Unknown` that a server
/// may have executed it. `Refused` means that a server rejected it and no other server responded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CallError {
    NotDone(String),
    Unknown(String),
    Refused { address: String, detail: String },
}

/// The result of an attempt at one server, including failures of the connection.
enum Attempt<T> {
    Done(T),
    Elsewhere(pb::NotLeader),
    NotYet(String),
    NotSent(String),
    Unknown(String),
    Refused(String),
}

#[derive(Clone, PartialEq, Eq)]
enum Target {
    Local,
    Remote(String),
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Local => f.write_str("the local server"),
            Self::Remote(address) => f.write_str(address),
        }
    }
}

/// The servers that a request has asked and will ask, and their answers.
struct Search {
    /// The servers that this round has not asked yet.
    round: VecDeque<Target>,
    /// The servers that have been asked and have not answered yet.
    asked: Vec<Target>,
    /// The leader according to another server.
    hint: Option<Target>,
    hints: u32,
    /// Whether an attempt has ended with an unknown outcome, so that the request may have been executed.
    maybe_done: bool,
    any_response: bool,
    refused: Option<(Target, String)>,
    /// The last error of each server. The last one alone would often hide the cause, which another server has shown.
    errors: VecDeque<(Target, String)>,
}

impl Search {
    fn new(round: Vec<Target>) -> Self {
        Self {
            round: round.into(),
            asked: Vec::new(),
            hint: None,
            hints: 0,
            maybe_done: false,
            any_response: false,
            refused: None,
            errors: VecDeque::new(),
        }
    }

    /// The next server to ask. `None` ends the round.
    fn next(&mut self) -> Option<Target> {
        while let Some(target) = self.hint.take().or_else(|| self.round.pop_front()) {
            if !self.asked.contains(&target) {
                self.asked.push(target.clone());
                return Some(target);
            }
        }
        None
    }

    /// Begins the next round. Returns an error instead if a server rejected the request in the last round, and no other
    /// server responded or may have executed it.
    fn begin(&mut self, round: Vec<Target>) -> Result<(), CallError> {
        // One of the addresses may belong to another cluster by now, so a single rejection is not final. Report it only
        // if no other server is reachable.
        let refused = self.refused.take();
        if let Some((target, detail)) = refused
            && self.asked.is_empty()
            && !self.any_response
            && !self.maybe_done
        {
            let address = target.to_string();
            return Err(CallError::Refused { address, detail });
        }
        self.round = round.into();
        self.hints = 0;
        self.any_response = false;
        Ok(())
    }

    fn record(&mut self, target: &Target, error: String) {
        self.errors.retain(|(other, _)| other != target);
        if self.errors.len() == ERRORS_MAX {
            self.errors.pop_front();
        }
        self.errors.push_back((target.clone(), error));
    }

    fn timed_out(mut self) -> CallError {
        for silent in std::mem::take(&mut self.asked) {
            if self.errors.iter().all(|(target, _)| *target != silent) {
                self.record(&silent, "no response".to_owned());
            }
        }
        let mut errors: Vec<String> = self.errors.iter().map(|(target, error)| format!("{target}: {error}")).collect();
        errors.sort();
        let detail = if errors.is_empty() { "no known metadata server".to_owned() } else { errors.join("; ") };
        if self.maybe_done { CallError::Unknown(detail) } else { CallError::NotDone(detail) }
    }
}

impl Route {
    pub(crate) fn new(
        options: MetadataOptions,
        channels: Arc<Channels>,
        fingerprint: u64,
        local: Option<Arc<Core>>,
    ) -> Self {
        Self {
            options,
            channels,
            fingerprint,
            local,
            view: watch::Sender::new(Arc::default()),
            superseded: watch::Sender::new(None),
            leader: Mutex::new(None),
        }
    }

    /// The addresses to try: those of known servers first, then the configured ones.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let view = self.view.borrow().clone();
        let mut addresses = Vec::new();
        let known = view.nodes.with_role(Role::MetadataServer).map(|(_, entry)| entry.address.as_str());
        let own = self.local.as_ref().map(|core| host_and_port(&core.description.address).to_owned());
        let configured = self.options.addresses.iter().map(String::as_str);
        for address in known.chain(configured).map(host_and_port) {
            let is_own = own.as_deref() == Some(address);
            if !is_own && !addresses.iter().any(|known| known == address) {
                addresses.push(address.to_owned());
            }
        }
        addresses
    }

    /// The servers to try in one round.
    fn round(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        if let Some(leader) = self.leader.lock().clone() {
            targets.push(Target::Remote(leader));
        }
        if let Some(core) = &self.local {
            // The server in this process is cheap to call and usually knows the leader.
            let at = if core.is_leader() { 0 } else { targets.len() };
            targets.insert(at, Target::Local);
        }
        for address in self.addresses() {
            let target = Target::Remote(address);
            if !targets.contains(&target) {
                targets.push(target);
            }
        }
        targets
    }

    /// Tries an operation until it succeeds, is rejected, or reaches the deadline.
    ///
    /// If a server does not answer a hedged operation within `hedge_after`, the next server is asked as well. The
    /// leader's machine may have failed, and then the connection hangs instead of being refused.
    pub(crate) async fn call<O: Operation>(&self, operation: &O, timeout: Duration) -> Result<O::Done, CallError> {
        let deadline = abide_clock::now() + timeout;
        let mut search = Search::new(self.round());
        let mut attempts = FuturesUnordered::new();
        let mut backoff = Backoff::new(self.options.retry_pause_min, self.options.retry_pause_max);
        let mut next_at = abide_clock::now();
        loop {
            tokio::select! {
                biased;
                Some((target, attempt)) = attempts.next() => {
                    search.asked.retain(|asked| *asked != target);
                    if let Attempt::Done(done) = attempt {
                        self.remember(&target);
                        return Ok(done);
                    }
                    self.note_failure(&mut search, target, attempt);
                    next_at = abide_clock::now();
                }
                () = abide_clock::sleep_until(next_at.min(deadline)) => {
                    let now = abide_clock::now();
                    if deadline <= now {
                        break;
                    }
                    for silent in &search.asked {
                        self.forget(silent);
                    }
                    if let Some(target) = search.next() {
                        let timeout = (deadline - now).min(self.options.attempt_timeout);
                        attempts.push(async move {
                            let attempt = self.attempt(operation, &target, timeout).await;
                            (target, attempt)
                        });
                        next_at = if operation.is_hedged() { now + self.options.hedge_after } else { deadline };
                    } else {
                        search.begin(self.round())?;
                        next_at = now + backoff.next_pause();
                    }
                }
            }
        }
        // The open attempts end at the deadline too. Only they know whether they have sent the request.
        while let Some((_, attempt)) = attempts.next().await {
            if let Attempt::Done(done) = attempt {
                return Ok(done);
            }
            search.maybe_done |= matches!(attempt, Attempt::Unknown(_));
        }
        Err(search.timed_out())
    }

    /// Records an unsuccessful attempt in `search`. If the server has named the leader, that leader is asked next.
    fn note_failure<T>(&self, search: &mut Search, target: Target, attempt: Attempt<T>) {
        match attempt {
            Attempt::Done(_) => {}
            Attempt::Elsewhere(not_leader) => {
                search.any_response = true;
                self.forget(&target);
                let error = match not_leader.leader {
                    0 => "the leader is unknown".into(),
                    node => format!(
                        "the last known leader is N{node} with the `advertised-address` '{}'",
                        not_leader.address
                    ),
                };
                search.record(&target, error);
                self.follow(&not_leader, &target, search);
            }
            Attempt::NotYet(detail) => {
                search.any_response = true;
                search.record(&target, detail);
            }
            Attempt::NotSent(detail) => {
                self.forget(&target);
                search.record(&target, detail);
            }
            Attempt::Unknown(detail) => {
                self.forget(&target);
                search.maybe_done = true;
                search.record(&target, detail);
            }
            Attempt::Refused(detail) => {
                self.forget(&target);
                search.record(&target, detail.clone());
                search.refused = Some((target, detail));
            }
        }
    }

    fn follow(&self, not_leader: &pb::NotLeader, from: &Target, search: &mut Search) {
        if not_leader.address.is_empty() || search.hints >= HINTS_MAX {
            return;
        }
        let own = self.local.as_ref().and_then(|core| core.node()).map(|node| node.0);
        let hint = if own == Some(not_leader.leader) {
            Target::Local
        } else {
            Target::Remote(host_and_port(&not_leader.address).to_owned())
        };
        if hint != *from {
            search.hints += 1;
            search.hint = Some(hint);
        }
    }

    fn remember(&self, target: &Target) {
        *self.leader.lock() = match target {
            Target::Local => None,
            Target::Remote(address) => Some(address.clone()),
        };
    }

    fn forget(&self, target: &Target) {
        let mut leader = self.leader.lock();
        if let (Target::Remote(address), Some(known)) = (target, leader.as_ref())
            && address == known
        {
            *leader = None;
        }
    }

    async fn attempt<O: Operation>(&self, operation: &O, target: &Target, timeout: Duration) -> Attempt<O::Done> {
        let reply = match target {
            Target::Local => match &self.local {
                Some(core) => abide_clock::timeout(timeout, operation.local(core))
                    .await
                    .map_err(|_| Attempt::Unknown(format!("timed out after {timeout:?}"))),
                None => Err(Attempt::NotSent("no local server".into())),
            },
            Target::Remote(address) => self.attempt_remote(operation, address, timeout).await,
        };
        match reply.map(|reply| operation.outcome(reply)) {
            Ok(Outcome::Done(done)) => Attempt::Done(done),
            Ok(Outcome::NotLeader(not_leader)) => Attempt::Elsewhere(not_leader),
            Ok(Outcome::NotYet(detail)) => Attempt::NotYet(detail.into()),
            Ok(Outcome::Undecided) => Attempt::Unknown("the server does not know the outcome".into()),
            Err(attempt) => attempt,
        }
    }

    async fn attempt_remote<O: Operation>(
        &self,
        operation: &O,
        address: &str,
        timeout: Duration,
    ) -> Result<O::Reply, Attempt<O::Done>> {
        let deadline = abide_clock::now() + timeout;
        let client = match abide_clock::timeout(timeout, self.channels.metadata(address)).await {
            Ok(Ok(client)) => client,
            Ok(Err(detail)) => return Err(Attempt::NotSent(detail)),
            Err(_) => {
                return Err(Attempt::NotSent(format!("connecting timed out after {timeout:?}")));
            }
        };
        let left = deadline.saturating_duration_since(abide_clock::now());
        let asked = operation.remote(client, self.fingerprint, left);
        match abide_clock::timeout(left, asked).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => {
                // If the connection has failed, only the source says why.
                let detail = match status.source() {
                    Some(source) => error_chain(source),
                    None => format!("{}: {}", status.code(), status.message()),
                };
                match status.code() {
                    Code::FailedPrecondition | Code::InvalidArgument | Code::OutOfRange | Code::ResourceExhausted => {
                        Err(Attempt::Refused(status.message().to_owned()))
                    }
                    // The node at this address runs without the role, so ask the others.
                    Code::Unimplemented => Err(Attempt::NotSent(detail)),
                    _ => {
                        self.channels.forget_if_broken(address, &status);
                        Err(Attempt::Unknown(detail))
                    }
                }
            }
            Err(_) => {
                self.channels.forget(address);
                Err(Attempt::Unknown(format!("timed out after {timeout:?}")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures::future::BoxFuture;

    use super::*;
    use crate::client::operations::Read;
    use crate::connector::{ChannelError, Connector};

    /// Connects to any address.
    #[derive(Debug)]
    struct AnyAddress;

    impl Connector for AnyAddress {
        fn connect(&self, _: &str) -> BoxFuture<'static, Result<Channel, String>> {
            let channel = Channel::new(tower::service_fn(|_| std::future::pending()));
            Box::pin(async { Ok(channel) })
        }
    }

    /// A request that the first server never answers.
    #[derive(Default)]
    struct Silence {
        asked: AtomicU32,
    }

    impl Operation for Silence {
        type Reply = ();
        type Done = ();

        async fn local(&self, _: &Core) {}

        async fn remote(&self, _: MetadataClient<Channel>, _: u64, _: Duration) -> Result<Response<()>, Status> {
            if self.asked.fetch_add(1, Ordering::Relaxed) == 0 {
                std::future::pending::<()>().await;
            }
            Ok(Response::new(()))
        }

        fn outcome(&self, (): ()) -> Outcome<()> {
            Outcome::Done(())
        }
    }

    /// Fails with another error for each address.
    #[derive(Debug)]
    struct Failing;

    impl Connector for Failing {
        fn connect(&self, address: &str) -> BoxFuture<'static, Result<Channel, String>> {
            let alert = |_| async { Err(ChannelError::new("received fatal alert")) };
            let connected = match address {
                "n1:5122" => Ok(Channel::new(tower::service_fn(alert))),
                _ => Err("connection refused".to_owned()),
            };
            Box::pin(async { connected })
        }
    }

    #[tokio::test]
    async fn a_failed_request_names_the_error_of_each_server() {
        let options = MetadataOptions {
            addresses: vec!["n1:5122".into(), "n2:5122".into()],
            connector: Arc::new(Failing),
            ..MetadataOptions::default()
        };
        let channels = Arc::new(Channels::new(&options));
        let route = Route::new(options, channels, 1, None);
        let mut search = Search::new(Vec::new());
        for target in route.round() {
            let attempt = route.attempt(&Read::new("nodes", &[]), &target, Duration::from_secs(60)).await;
            route.note_failure(&mut search, target, attempt);
        }
        let errors = "n1:5122: received fatal alert; n2:5122: connection refused";
        assert_eq!(search.timed_out(), CallError::Unknown(errors.to_owned()));
    }

    /// Never completes a connection.
    #[derive(Debug)]
    struct Hanging;

    impl Connector for Hanging {
        fn connect(&self, _: &str) -> BoxFuture<'static, Result<Channel, String>> {
            Box::pin(std::future::pending())
        }
    }

    /// A request whose attempts begin late, as on a busy machine. Their timeouts then end after the deadline.
    struct LateStart;

    impl Operation for LateStart {
        type Reply = ();
        type Done = ();

        fn is_hedged(&self) -> bool {
            std::thread::sleep(Duration::from_millis(50));
            false
        }

        async fn local(&self, _: &Core) {}

        async fn remote(&self, _: MetadataClient<Channel>, _: u64, _: Duration) -> Result<Response<()>, Status> {
            Ok(Response::new(()))
        }

        fn outcome(&self, (): ()) -> Outcome<()> {
            Outcome::Done(())
        }
    }

    #[tokio::test]
    async fn a_request_that_is_still_connecting_at_its_deadline_is_not_done() {
        let options = MetadataOptions {
            addresses: vec!["n1:5122".into()],
            connector: Arc::new(Hanging),
            ..MetadataOptions::default()
        };
        let channels = Arc::new(Channels::new(&options));
        let route = Route::new(options, channels, 1, None);
        let outcome = route.call(&LateStart, Duration::from_millis(200)).await;
        assert!(matches!(outcome, Err(CallError::NotDone(_))), "{outcome:?}");
    }

    #[tokio::test]
    async fn a_request_does_not_wait_for_a_silent_server() {
        let timeout = Duration::from_secs(5);
        let options = MetadataOptions {
            addresses: vec!["n1:5122".into(), "n2:5122".into()],
            connector: Arc::new(AnyAddress),
            attempt_timeout: timeout,
            ..MetadataOptions::default()
        };
        let channels = Arc::new(Channels::new(&options));
        let route = Route::new(options, channels, 1, None);
        assert_eq!(route.call(&Silence::default(), timeout).await, Ok(()));
        // The next request begins with the server that answered.
        assert_eq!(route.round()[0].to_string(), "n2:5122");
    }
}
