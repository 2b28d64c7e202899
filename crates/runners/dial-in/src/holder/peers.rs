//! Serves the connections over which other nodes use the tunnels of this one. Start at [`Holder::serve_peer`].
//!
//! Everything that a node has here lasts as long as one of its streams, so a node that dies leaves nothing behind.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::Stream;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::{Request, Response, StatusCode};
use parking_lot::Mutex;

use super::Holder;
use super::pool::{Claimant, Pool, Ticket};
use super::sender::Sender;
use crate::http2;
use crate::relay::Forwarded;
use crate::wire::{self, verbs};

/// The interval of pings between nodes, and how long one may stay unanswered. A silent node would keep its slots.
pub(crate) const PINGS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));

/// What one connection has here, by the numbers of its streams.
#[derive(Default)]
struct Streams {
    /// The granted slots that wait for their attempts, by the stream of their claim.
    granted: Mutex<BTreeMap<u32, Ticket>>,
    /// The tunnels of the running attempts.
    attempts: Mutex<BTreeMap<u32, Sender>>,
}

impl Holder {
    /// Serves a connection of another node until it ends. The caller has checked who that is.
    pub async fn serve_peer(self: Arc<Self>, stream: Box<dyn Stream>) {
        let Ok(Ok(mut connection)) = abide_clock::timeout(PINGS.1, http2::server().handshake(stream)).await else {
            return;
        };
        let silent = http2::until_silent(connection.ping_pong(), PINGS.0, PINGS.1);
        let streams = Arc::default();
        let serving = async {
            while let Some(Ok((request, respond))) = connection.accept().await {
                tokio::spawn(Arc::clone(&self).respond(request, respond, Arc::clone(&streams)));
            }
        };
        tokio::select! {
            biased;
            () = http2::batched(serving) => {}
            () = silent => {}
        }
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
        streams: Arc<Streams>,
    ) {
        let headers = request.headers();
        let name = wire::text(headers, &wire::NAME);
        match wire::text(headers, &wire::VERB) {
            verbs::ATTEMPT => {
                let ticket = match wire::text(headers, &wire::CLAIM).parse() {
                    Ok(claim) => streams.granted.lock().remove(&claim),
                    Err(_) => self.pool(name).try_take(),
                };
                let stream = respond.stream_id().as_u32();
                let sender = ticket.as_ref().and_then(Ticket::sender);
                streams.attempts.lock().extend(sender.clone().map(|sender| (stream, sender)));
                forward(sender, request, respond, ticket).await;
                streams.attempts.lock().remove(&stream);
            }
            verbs::CONTROL => forward(self.pool(name).newest(), request, respond, None).await,
            verbs::CLAIM => {
                let micros = |header| Duration::from_micros(wire::text(headers, &header).parse().unwrap_or_default());
                let party = wire::text(headers, &wire::PARTY).parse().unwrap_or_default();
                let claimant = Claimant { party, head_start: micros(wire::HEAD_START), waited: micros(wire::WAITED) };
                claim(self.pool(name), claimant, respond, &streams).await;
            }
            verbs::IDLE => {
                let stream = wire::text(headers, &wire::STREAM).parse().unwrap_or_default();
                let _idle = streams.attempts.lock().get(&stream).map(Sender::mark_idle);
                let _ = poll_fn(|cx| respond.poll_reset(cx)).await;
            }
            verbs::FOLLOW => drop(follow(&self.pool(name), respond).await),
            verbs::REPORT => {
                if let Ok(mut body) = respond.send_response(Response::new(()), false) {
                    let _ = http2::send_line(&mut body, &self.report(Some(name).filter(|name| !name.is_empty()))).await;
                    let _ = body.send_data(Bytes::new(), true);
                }
            }
            _ => http2::reply(&mut respond, StatusCode::NOT_FOUND),
        }
    }
}

/// Relays an attempt, or without a `ticket` a control request.
async fn forward(
    to: Option<Sender>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    ticket: Option<Ticket>,
) {
    let (head, body) = request.into_parts();
    let sent = to.and_then(|mut to| Some((to.send(Request::from_parts(head, ()), ticket.is_none()).ok()?, to)));
    let Some((sent, to)) = sent else {
        return respond.send_reset(Reason::REFUSED_STREAM);
    };
    let mut forwarded = Forwarded::new(sent);
    if let Err(departure) = forwarded.relay(body, respond, &(), |_| ()).await {
        to.reset(forwarded, departure, ticket);
    }
}

async fn claim(pool: Arc<Pool>, claimant: Claimant, mut respond: SendResponse<Bytes>, streams: &Streams) {
    let ticket = tokio::select! {
        biased;
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
        ticket = pool.claim(claimant) => ticket,
    };
    let claim = respond.stream_id().as_u32();
    streams.granted.lock().insert(claim, ticket);
    if let Ok(mut body) = respond.send_response(Response::new(()), false) {
        http2::until_reset(&mut body).await;
    }
    let unused = streams.granted.lock().remove(&claim);
    drop(unused);
}

async fn follow(pool: &Pool, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
    let mut changes = pool.presence.subscribe();
    let mut body = respond.send_response(Response::new(()), false)?;
    loop {
        let presence = changes.borrow_and_update().clone();
        http2::send_line(&mut body, &presence).await?;
        tokio::select! {
            biased;
            () = http2::until_reset(&mut body) => return Ok(()),
            _ = changes.changed() => {}
        }
    }
}
