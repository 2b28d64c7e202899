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
use super::pool::{Pool, Sender, Ticket};
use crate::http2::{self, Forwarded};
use crate::wire::{self, verbs};

/// The interval of pings between nodes, and how long one may stay unanswered. A silent node would keep its slots.
pub(crate) const PINGS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));

/// The granted slots that wait for their attempts, by the stream of their claim.
type Granted = Mutex<BTreeMap<u32, Ticket>>;

impl Holder {
    /// Serves a connection of another node until it ends. The caller has checked who that is.
    pub async fn serve_peer(self: Arc<Self>, stream: Box<dyn Stream>) {
        let Ok(Ok(mut connection)) = abide_clock::timeout(PINGS.1, http2::server().handshake(stream)).await else {
            return;
        };
        let (silent, granted) = (http2::until_silent(connection.ping_pong(), PINGS.0, PINGS.1), Arc::default());
        let serving = async {
            while let Some(Ok((request, respond))) = connection.accept().await {
                tokio::spawn(Arc::clone(&self).respond(request, respond, Arc::clone(&granted)));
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
        granted: Arc<Granted>,
    ) {
        let headers = request.headers();
        let name = wire::text(headers, &wire::NAME);
        match wire::text(headers, &wire::VERB) {
            verbs::ATTEMPT => {
                let ticket = match wire::text(headers, &wire::CLAIM).parse() {
                    Ok(claim) => granted.lock().remove(&claim),
                    Err(_) => self.pool(name).try_take(),
                };
                forward(ticket.as_ref().and_then(Ticket::sender), request, respond, false).await;
            }
            verbs::CONTROL => forward(self.pool(name).newest(), request, respond, true).await,
            verbs::CLAIM => {
                let waited = Duration::from_micros(wire::text(headers, &wire::WAITED).parse().unwrap_or_default());
                claim(self.pool(name), waited, respond, &granted).await;
            }
            verbs::FOLLOW => drop(follow(&self.pool(name), respond).await),
            verbs::REPORT => {
                if let Ok(mut body) = respond.send_response(Response::new(()), false) {
                    let _ = http2::send_line(&mut body, &self.report(Some(name).filter(|it| !it.is_empty()))).await;
                    let _ = body.send_data(Bytes::new(), true);
                }
            }
            _ => http2::reply(&mut respond, StatusCode::NOT_FOUND),
        }
    }
}

async fn forward(to: Option<Sender>, request: Request<RecvStream>, mut respond: SendResponse<Bytes>, is_control: bool) {
    let (head, body) = request.into_parts();
    match to.and_then(|to| to.send(Request::from_parts(head, ()), is_control).ok()) {
        Some(sent) => http2::relay(body, respond, &mut Forwarded::new(sent), || ()).await,
        None => respond.send_reset(Reason::REFUSED_STREAM),
    }
}

async fn claim(pool: Arc<Pool>, waited: Duration, mut respond: SendResponse<Bytes>, granted: &Granted) {
    let ticket = tokio::select! {
        biased;
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
        ticket = pool.claim(waited) => ticket,
    };
    let claim = respond.stream_id().as_u32();
    granted.lock().insert(claim, ticket);
    if let Ok(mut body) = respond.send_response(Response::new(()), false) {
        http2::until_reset(&mut body).await;
    }
    let unused = granted.lock().remove(&claim);
    drop(unused);
}

async fn follow(pool: &Pool, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
    let (mut changes, mut body) = (pool.presence.subscribe(), respond.send_response(Response::new(()), false)?);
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
