//! Returns responses to clients on this node and on others.

use abide_rpc::Reply;
use tokio::sync::oneshot;

use crate::protocol::Response;

/// Returns one response. If it is dropped, the client retries its request.
pub enum Responder {
    /// To a client on this node.
    Local(oneshot::Sender<Response>),
    /// To a client on another node.
    Remote(Reply),
}

impl Responder {
    /// Whether the client is known to have stopped waiting. Always false for a client on another node.
    pub fn is_known_to_be_gone(&self) -> bool {
        matches!(self, Self::Local(client) if client.is_closed())
    }

    /// Sends the response.
    pub fn answer(self, response: Response) {
        match self {
            // Fails only if the client no longer waits.
            Self::Local(sender) => drop(sender.send(response)),
            Self::Remote(reply) => reply.send(response.encode()),
        }
    }
}
