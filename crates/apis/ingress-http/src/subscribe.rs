//! WebSockets that tell clients about the instances of a service. Start at [`accept`].
//!
//! A client that reads slowly does not take memory: it misses changes and then receives all instances again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use abide_listener::{InProgress, Slot};
use abide_partition_client::instance_directory::{Event, Subscription};
use bytes::Bytes;
use futures::{Sink, SinkExt as _, StreamExt as _};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::error::IngressError;
use crate::instance_bodies;
use crate::response::{self, Response};

/// The interval of pings. A client that has not answered the last one is disconnected.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// How long the last message to a client may take when the node stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of the buffer for received messages, and their maximum. Clients have nothing to say.
const RECEIVED_MAX: usize = 4096;
/// Longer messages are sent in several frames, so that only one of them is in the buffer of the connection.
const FRAME_MAX: usize = 64 << 10;

/// Whether the token of a client is still valid.
type IsAllowed = Box<dyn Fn() -> bool + Send + Sync>;

/// Accepts a WebSocket, and sends it the instances of a service until one side closes it.
pub(crate) fn accept(
    request: &Parts,
    service: String,
    subscription: Subscription,
    is_allowed: IsAllowed,
) -> Result<Response, IngressError> {
    let key = key_of(&request.headers).ok_or(IngressError::NotWebSocket)?;
    let (Some(upgrade), Some(slot)) =
        (request.extensions.get::<OnUpgrade>().cloned(), request.extensions.get::<Arc<Slot>>().cloned())
    else {
        return Err(IngressError::NotWebSocket);
    };
    let accepted = derive_accept_key(key.as_bytes());
    let accepted = HeaderValue::try_from(accepted).expect("base64 is visible ASCII");
    let client = Client { service, subscription, is_allowed, slot };
    tokio::spawn(async move {
        let service = client.service.clone();
        if let Err(error) = client.serve(upgrade).await {
            tracing::debug!(service, %error, "a subscription to instances ended");
        }
    });
    Ok(response::switching_protocols(accepted))
}

/// The key of a request for a WebSocket.
fn key_of(headers: &HeaderMap) -> Option<&HeaderValue> {
    let has = |name, token: &str| {
        let values = headers.get_all(name).into_iter();
        let mut tokens = values.filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
        tokens.any(|found| found.trim().eq_ignore_ascii_case(token))
    };
    let is_upgrade = has(header::CONNECTION, "upgrade")
        && has(header::UPGRADE, "websocket")
        && has(header::SEC_WEBSOCKET_VERSION, "13");
    let key = headers.get(header::SEC_WEBSOCKET_KEY);
    key.filter(|_| is_upgrade)
}

struct Client {
    service: String,
    subscription: Subscription,
    is_allowed: IsAllowed,
    slot: Arc<Slot>,
}

impl Client {
    async fn serve(mut self, upgrade: OnUpgrade) -> Result<(), Error> {
        let upgraded = upgrade.await.map_err(io::Error::other)?;
        let _in_progress = InProgress::new(Arc::clone(&self.slot));
        let config = WebSocketConfig::default()
            .read_buffer_size(RECEIVED_MAX)
            .write_buffer_size(0)
            .max_message_size(Some(RECEIVED_MAX))
            .max_frame_size(Some(RECEIVED_MAX));
        let stream = TokioIo::new(upgraded);
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
        let mut pings = interval(PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_alive = true;
        let (code, reason) = loop {
            let text = tokio::select! {
                biased;
                () = self.slot.closing() => break (CloseCode::Away, "the node stops"),
                received = socket.next() => match received {
                    Some(received) => {
                        received?;
                        is_alive = true;
                        continue;
                    }
                    None => return Ok(()),
                },
                event = self.subscription.next() => Some(text_of(&self.service, &event)),
                _ = pings.tick() => None,
            };
            if !(self.is_allowed)() {
                break (CloseCode::Policy, "the token is not valid");
            }
            if text.is_none() && !std::mem::take(&mut is_alive) {
                return Ok(());
            }
            let sending = async {
                match text {
                    Some(text) => send(&mut socket, text).await,
                    None => socket.send(Message::Ping(Bytes::new())).await,
                }
            };
            tokio::select! {
                sent = sending => sent?,
                // Also if the client does not read for too long.
                () = self.slot.closing() => return Ok(()),
            }
        };
        let goodbye = CloseFrame { code, reason: reason.into() };
        let closing = socket.close(Some(goodbye));
        timeout(CLOSE_TIMEOUT, closing).await.unwrap_or(Ok(()))
    }
}

fn text_of(service: &str, event: &Event) -> Bytes {
    match event {
        Event::All(list) => instance_bodies::snapshot(service, list),
        Event::Update(update) => instance_bodies::change(service, update),
    }
}

/// Sends a text as one message.
async fn send(sender: &mut (impl Sink<Message, Error = Error> + Unpin), mut text: Bytes) -> Result<(), Error> {
    let mut code = OpCode::Data(Data::Text);
    loop {
        let piece = text.split_to(text.len().min(FRAME_MAX));
        let is_last = text.is_empty();
        let frame = Frame::message(piece, code, is_last);
        sender.send(Message::Frame(frame)).await?;
        if is_last {
            return Ok(());
        }
        code = OpCode::Data(Data::Continue);
    }
}
