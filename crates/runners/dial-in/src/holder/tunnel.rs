//! The handshake and the life of one tunnel. Start at [`Holder::accept`].

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use abide_access::{AccessControl, Denied};
use abide_clock::{sleep, timeout};
use abide_rpc::Stream;
use abide_service_protocol::manifest;
use abide_types::{CodeVersion, Timestamp};
use bytes::Bytes;
use h2::Ping;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

use super::pool::{PoolEntry, Undiscovered};
use super::sender::Sender;
use super::{Handlers, Headers, Holder, TokenShare};
use crate::http2::{self, Lines};
use crate::report::{TunnelReport, TunnelState};
use crate::requests::Requests;
use crate::wire;

/// How long a peer has to identify itself. Clients wait as long for the decision.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a rejected peer has to read the decision.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval of pings. A runner that has not answered one after the same time gets no new attempts.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// After this time without an answer, the tunnel is closed. Node.js answers no pings while a handler computes.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How soon a tunnel ends after its token.
const TOKEN_INTERVAL: Duration = Duration::from_secs(1);
/// How long a discovery may take, and the pause after one has failed.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const REFUSED_PAUSE: Duration = Duration::from_millis(100);
const MANIFEST_BYTES_MAX: usize = 32 << 20;
const RUNNER_CHARS_MAX: usize = 128;
const LIMITS_BYTES_MAX: usize = 1024;
const NAMES_BYTES_MAX: usize = 4 << 20;
const NO_PROGRAM: &str = "its program accepts no connections";

type Connection = h2::client::Connection<Box<dyn Stream>, Bytes>;

/// A tunnel whose runner is admitted. It is in use while [`Self::serve`] runs.
pub struct Tunnel {
    holder: Arc<Holder>,
    connection: Connection,
    admitted: Admitted,
}

struct Admitted {
    name: String,
    owner: abide_access::Sender,
    share: Arc<TokenShare>,
    sender: Sender,
    report: TunnelReport,
    /// Whether the runner serves [`wire::LIMITS`].
    has_limits: bool,
}

impl Holder {
    /// Identifies the runner at the other end of a new connection, and tells it the decision.
    ///
    /// # Errors
    /// The reason why the runner was rejected, or why the handshake has failed.
    pub async fn accept(
        self: &Arc<Self>,
        stream: Box<dyn Stream>,
        address: Option<SocketAddr>,
        access: &AccessControl,
    ) -> Result<Tunnel, String> {
        let shaking = async {
            let (requests, mut connection) = http2::connect(stream).await.map_err(|error| error.to_string())?;
            let deciding = async {
                let (response, mut request) = requests.clone().send_request(http2::get(wire::START), false)?;
                let response = response.await?;
                let decision = self.decide(response.headers(), requests, address, access).await;
                request.send_trailers(trailers(&decision))?;
                Ok::<_, h2::Error>(decision)
            };
            let decision = tokio::select! {
                biased;
                decision = deciding => decision.map_err(|error| error.to_string())?,
                _ = &mut connection => return Err("the peer has closed the connection".to_owned()),
            };
            Ok((connection, decision))
        };
        let shaken = timeout(HANDSHAKE_TIMEOUT, shaking).await;
        match shaken.map_err(|_| format!("the peer has not identified itself within {HANDSHAKE_TIMEOUT:?}"))?? {
            (connection, Ok(admitted)) => Ok(Tunnel { holder: Arc::clone(self), connection, admitted }),
            (mut connection, Err((_, reason))) => {
                // The answer to a ping proves that the peer has read what was sent before it.
                let mut pings = connection.ping_pong().expect("nothing else sends pings");
                let read = futures::future::select(connection, Box::pin(pings.ping(Ping::opaque())));
                let _ = timeout(REJECTION_TIMEOUT, read).await;
                Err(reason)
            }
        }
    }

    /// Admits a runner, or returns the status and the reason for its rejection.
    async fn decide(
        &self,
        headers: &HeaderMap,
        requests: h2::client::SendRequest<Bytes>,
        address: Option<SocketAddr>,
        access: &AccessControl,
    ) -> Result<Admitted, (&'static str, String)> {
        let name = abide_input::address::runner_name(wire::text(headers, &wire::NAME));
        let name = name.map_err(|error| (wire::INVALID_NAME, error.to_string()))?;
        let owner = access.admit_runner(headers, address, &name).await.map_err(|denied| {
            (if denied.is_temporary() { wire::TRY_AGAIN } else { wire::UNAUTHORIZED }, denied.to_string())
        })?;
        let not_yet = |reason: &str| (wire::TRY_AGAIN, reason.to_owned());
        let signer = self.signer.get().ok_or_else(|| not_yet("the node is starting"))?;
        if self.draining.is_cancelled() {
            return Err(not_yet("the node is stopping"));
        }
        let token = owner.client().unwrap_or_default().to_owned();
        let share = self.count_tunnel(&token).map_err(|reason| (wire::TRY_AGAIN, reason))?;
        let has_limits = headers.contains_key(wire::SLOTS);
        let runner = wire::text(headers, &wire::RUNNER).chars().take(RUNNER_CHARS_MAX).collect();
        let report = TunnelReport {
            runner,
            node: self.node.0,
            address: address.map(|address| address.to_string()),
            token,
            connected_at: Timestamp::from_system(abide_clock::time_of_day()).0,
            state: TunnelState::Starting,
            slots: if has_limits { 0 } else { requests.current_max_send_streams().min(u32::MAX as usize) },
            running: 0,
            idle: 0,
        };
        let sender = Sender::new(Requests::new(requests), Arc::clone(signer), headers.contains_key(wire::FORWARDS));
        Ok(Admitted { name, owner, share, sender, report, has_limits })
    }
}

fn trailers(decision: &Result<Admitted, (&'static str, String)>) -> HeaderMap {
    let trailers = match decision {
        Ok(Admitted { name, .. }) => {
            let url = |trailer| (HeaderName::from_static(trailer), format!("connect://{name}"));
            vec![
                (wire::STATUS, wire::ACCEPTED.to_owned()),
                (wire::NAME, name.clone()),
                url("proxy-url"),
                url("tunnel-url"),
            ]
        }
        Err((status, reason)) => vec![(wire::STATUS, (*status).to_owned()), (wire::REASON, reason.clone())],
    };
    trailers.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?))).collect()
}

impl Tunnel {
    /// Offers the tunnel's slots to leaders until it ends.
    pub async fn serve(self) {
        let Self { holder, mut connection, admitted } = self;
        let Admitted { name, owner, share, sender, report, has_limits } = admitted;
        let runner = report.runner.clone();
        tracing::info!(name, runner, address = report.address, "runner connected");
        let member = holder.pool(&name).add(sender.clone(), report);
        let set_silent = |is_silent| member.change(|entry| entry.is_silent = is_silent);
        let patience = Some(SILENCE_MAX - PING_INTERVAL);
        let until_silent = http2::watch_silence(connection.ping_pong(), PING_INTERVAL, patience, set_silent);
        let mut driving = pin!(drive(&mut connection, &sender, &member));
        let until_denied = async {
            loop {
                sleep(TOKEN_INTERVAL).await;
                if let Err(denied) = owner.may_serve(&name) {
                    return denied;
                }
            }
        };
        let reason = tokio::select! {
            biased;
            reason = &mut driving => reason,
            denied = until_denied => Denied::to_string(&denied),
            () = until_silent => format!("it has answered no ping for {SILENCE_MAX:?}"),
            reason = drain_when_due(&holder, &sender, &member) => reason.to_owned(),
            never = check(&sender, &share, &member, || holder.headers_of(&name)) => match never {},
            never = follow_runner(&sender, &member), if has_limits => match never {},
        };
        tracing::info!(name, runner, reason, "runner disconnected");
    }
}

/// Runs the connection until it ends, and notices when the runner withdraws it with a GOAWAY.
async fn drive(connection: &mut Connection, sender: &Sender, member: &PoolEntry) -> String {
    let mut requests = Some(&sender.requests);
    let ended = poll_fn(|cx| {
        let polled = Pin::new(&mut *connection).poll(cx);
        if requests.take_if(|requests| requests.has_ended()).is_some() {
            member.change(|entry| entry.is_draining = true);
        }
        polled
    });
    http2::batched(ended).await.map_or_else(|error| error.to_string(), |()| "it has closed the connection".to_owned())
}

/// Asks the runner for another tunnel when the node stops or this tunnel [retires](crate::requests). Returns the reason
/// when the last request for the service has ended.
async fn drain_when_due(holder: &Holder, sender: &Sender, member: &PoolEntry) -> &'static str {
    let reason = tokio::select! {
        biased;
        () = holder.draining.cancelled() => "the node is stopping",
        () = sender.requests.until_retired() => "the connection has reached its limit of requests",
    };
    member.change(|entry| entry.is_draining = true);
    let mut request = http2::get(wire::DRAIN);
    request.headers_mut().insert(wire::REASON, HeaderValue::from_static(reason));
    let _ = timeout(CHECK_TIMEOUT, sender.requests.fetch(request)).await;
    member.drained.notified().await;
    sender.until_controls_end().await;
    reason
}

/// Repeats a signed discovery whenever the runner is unusable. Without it, a runner with a wrong key would use up the
/// attempts of invocations.
async fn check(sender: &Sender, share: &TokenShare, member: &PoolEntry, headers: impl Fn() -> Headers) -> Infallible {
    loop {
        let permit = share.checks.acquire().await;
        let pause = sleep(CHECK_TIMEOUT);
        let discovered = timeout(CHECK_TIMEOUT, discover(sender.clone(), headers())).await;
        drop(permit);
        let services = discovered
            .unwrap_or_else(|_| Err(format!("it has not answered a discovery within {CHECK_TIMEOUT:?}").into()));
        let versions = services.as_deref().map_or(0, sum_of_versions);
        let handlers = services.map(|services| Arc::new(handlers_of(&services)));
        member.change(|entry| {
            entry.handlers = Some(handlers);
            entry.versions = versions;
        });
        if member.is_unusable() {
            pause.await;
        }
        while !member.is_unusable() {
            member.unusable.notified().await;
        }
    }
}

async fn discover(sender: Sender, headers: Headers) -> Result<Vec<manifest::ServiceManifest>, Undiscovered> {
    let broken = |error: h2::Error| format!("its discovery has failed: {error}");
    let mut request = http2::get("/discover");
    let parsed =
        |(name, value): (String, String)| Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?));
    request.headers_mut().extend(headers.into_iter().filter_map(parsed));
    request.headers_mut().insert(header::ACCEPT, HeaderValue::from_static(manifest::ACCEPT));
    let response = loop {
        let (response, mut body) = sender.clone().send(request.clone(), true).map_err(broken)?;
        body.send_data(Bytes::new(), true).map_err(broken)?;
        match response.await {
            Err(error) if wire::is_refused(&error) => sleep(REFUSED_PAUSE).await,
            response => break response.map_err(broken)?,
        }
    };
    if wire::is_draining(&response) {
        return Err(NO_PROGRAM.to_owned().into());
    }
    let (head, mut body) = response.into_parts();
    let status = head.status;
    if !status.is_success() {
        let reason = match status {
            StatusCode::UNAUTHORIZED => {
                "it rejects the signature of the cluster; check its signing key and its clock".to_owned()
            }
            StatusCode::NOT_FOUND => {
                format!("it has answered the discovery with {status}; check `--port` and `--path` of `abide run`")
            }
            _ => format!("it has answered the discovery with {status}"),
        };
        return Err(Undiscovered {
            reason,
            is_denied: matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN),
        });
    }
    let mut collected = Vec::new();
    while let Some(data) = http2::receive(&mut body).await.map_err(broken)? {
        collected.extend_from_slice(&data);
        if collected.len() > MANIFEST_BYTES_MAX {
            return Err(format!("it has answered the discovery with more than {MANIFEST_BYTES_MAX} bytes").into());
        }
        let _ = body.flow_control().release_capacity(data.len());
    }
    let text = |name| head.headers.get(name)?.to_str().ok();
    let response =
        manifest::Response { content_type: text("content-type"), server: text("x-restate-server"), body: &collected };
    Ok(manifest::read(response).map_err(|error| error.to_string())?.services)
}

fn sum_of_versions(services: &[manifest::ServiceManifest]) -> u64 {
    let declared = services.iter().filter_map(|service| service.metadata.get(CodeVersion::METADATA_KEY));
    let versions = declared.filter_map(|text| text.parse::<CodeVersion>().ok());
    versions.map(|version| u64::from(version.get())).sum()
}

fn handlers_of(services: &[manifest::ServiceManifest]) -> Handlers {
    services
        .iter()
        .flat_map(|service| service.handlers.iter().map(|handler| format!("{}/{}", service.name, handler.name)))
        .collect()
}

/// Follows what `abide run` knows. Its tunnel gets slots only after it has named its attempts, so that a leader which
/// gets a slot also finds the orphans.
async fn follow_runner(sender: &Sender, member: &PoolEntry) -> Infallible {
    if sender.forwards()
        && let Ok(response) = sender.requests.fetch(http2::get(wire::ATTEMPTS)).await
    {
        let mut lines = Lines::new(response.into_body(), NAMES_BYTES_MAX);
        if let Some(all) = lines.next().await {
            member.rename(&all);
        }
        let follow_names = async {
            while let Some(change) = lines.next().await {
                member.rename(&change);
            }
        };
        futures::future::join(follow_limits(sender, member), follow_names).await.0
    } else {
        follow_limits(sender, member).await
    }
}

/// Follows the limits of a runner: the slots that its earlier tunnels still use, and the state of its program.
async fn follow_limits(sender: &Sender, member: &PoolEntry) -> Infallible {
    if let Ok(response) = sender.requests.fetch(http2::get(wire::LIMITS)).await {
        let mut lines = Lines::new(response.into_body(), LIMITS_BYTES_MAX);
        let mut failures = None;
        while let Some(wire::Limits { slots, program }) = lines.next().await {
            let has_failed = failures.replace(program.failures).is_some_and(|known| known != program.failures);
            member.change(|entry| {
                entry.report.slots = slots as usize;
                entry.is_program_silent = program.is_silent;
                if has_failed {
                    entry.handlers = Some(Err(NO_PROGRAM.to_owned().into()));
                }
            });
        }
    }
    member.change(|entry| entry.is_draining = true);
    pending().await
}
