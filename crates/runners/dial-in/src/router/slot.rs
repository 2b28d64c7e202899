//! The right to send one request to a runner. Start at [`Slot::open`].

use std::any::Any;
use std::sync::Arc;

use abide_pacing::Demand;
use bytes::Bytes;
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use http::{HeaderValue, Request};

use super::peer::addressed;
use crate::holder::pool::{Pool, Ticket};
use crate::holder::sender::Sender;
use crate::http2;
use crate::relay::{Departure, Forwarded};
use crate::requests::Requests;
use crate::wire::{self, verbs};

/// The way to the runners of one name at one holder.
#[derive(Clone)]
pub(super) enum Way {
    Here(Arc<Pool>),
    There(Requests),
}

/// What a holder has promised.
pub(super) enum Promise {
    /// Nothing, because the request needs no slot.
    Control,
    /// Nothing, because a runner has ample room.
    Ample,
    /// A slot at this node.
    Ticket(Ticket),
    /// A slot at another node, for as long as the stream of its claim is open.
    Claim(RecvStream),
}

/// The right to send one request to a runner. Dropping it returns the slot to its holder.
pub struct Slot {
    pub(super) name: HeaderValue,
    pub(super) way: Way,
    pub(super) promise: Promise,
    pub(super) demand: Demand,
    /// The tunnel that carries the request, if it is at this node.
    pub(super) tunnel: Option<Sender>,
}

/// A request whose head was sent.
pub struct Opened {
    /// The response.
    pub response: ResponseFuture,
    /// The body of the request.
    pub request: SendStream<Bytes>,
    /// Must be kept until the response has ended.
    pub slot: Slot,
}

impl Slot {
    /// The name of the runners.
    pub fn name(&self) -> &str {
        self.name.to_str().unwrap_or_default()
    }

    /// Tells an attempt whether it should suspend if its handler only waits.
    pub fn demand(&self) -> &Demand {
        &self.demand
    }

    /// Whether the connection to the holder has ended. A stream that breaks with it says nothing about the runner.
    pub fn has_lost_holder(&self) -> bool {
        matches!(&self.way, Way::There(requests) if requests.has_ended())
    }

    /// Sends the head of a request, whose path is relative to the service.
    ///
    /// # Errors
    /// The runner has left or has no room any more. Nothing was sent.
    pub fn open(mut self, mut request: Request<()>) -> Result<Opened, &'static str> {
        let is_control = matches!(self.promise, Promise::Control);
        let sent = match &mut self.way {
            Way::Here(pool) => {
                if matches!(self.promise, Promise::Ample) {
                    self.promise = Promise::Ticket(pool.try_take().ok_or("all runners are busy")?);
                }
                self.tunnel = if let Promise::Ticket(ticket) = &self.promise { ticket.sender() } else { pool.newest() };
                self.tunnel
                    .as_mut()
                    .and_then(|sender| sender.send(request, is_control).ok())
                    .ok_or("the runner has left")?
            }
            Way::There(requests) => {
                match &self.promise {
                    Promise::Claim(claim) => {
                        request.headers_mut().insert(wire::CLAIM, claim.stream_id().as_u32().into())
                    }
                    _ => request.headers_mut().remove(wire::CLAIM),
                };
                let request = addressed(request, if is_control { verbs::CONTROL } else { verbs::ATTEMPT }, &self.name);
                requests.send_request(request, false).map_err(|_| "the node of the runner is unreachable")?
            }
        };
        Ok(Opened { response: sent.0, request: sent.1, slot: self })
    }

    /// Ends the stream that [`Self::open`] has returned, before the end of its response.
    pub fn reset(self, mut stream: Forwarded, departure: Departure) {
        match self.tunnel {
            Some(tunnel) => tunnel.reset(stream, departure, self.promise),
            None => stream.request.send_reset(departure.reason()),
        }
    }

    /// Lets another attempt use the slot until the result is dropped, because that of `request` only awaits a call.
    pub fn mark_idle(&self, request: &SendStream<Bytes>) -> Box<dyn Any + Send + Sync> {
        let Way::There(requests) = &self.way else {
            return Box::new(self.tunnel.as_ref().map(Sender::mark_idle));
        };
        let mut idle = addressed(http2::get("/"), verbs::IDLE, &self.name);
        idle.headers_mut().insert(wire::STREAM, request.stream_id().as_u32().into());
        Box::new(requests.clone().send_request(idle, true))
    }
}

impl std::fmt::Debug for Slot {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Slot")
    }
}
