//! What nodes and runners keep of attempts that have lost their leader.
//!
//! Such an attempt is an *orphan*. Its step may be a payment, so it runs to its end. Its *forwarder* is the process
//! with the connection to the handler: the node of the old leader, or `abide run`. The forwarder keeps the messages that
//! may not be committed in a [`Tail`], and the next leader reads them with an [`Order`]. An [`Origin`] names the attempt.
//!
//! Nothing here is stored. If a tail is lost, its step runs again. See `docs/internals/orphans.md`.
//!
//! A forwarder ends the request of an orphan with a [`WindDown`]. Nodes and runners use it for any other request that
//! has to end early too, for example at its [`RequestLimit`].

mod origin;
mod request_limit;
mod tail;
mod wind_down;
mod wire;

pub use origin::{Assignment, Origin, Wanted};
pub use request_limit::RequestLimit;
pub use tail::Tail;
pub use wind_down::{Urgency, WITHHELD_BYTES_MAX, WindDown, is_notification};
pub use wire::{CHUNK_BYTES_MAX, Chunk, Order, READ_WAIT, Verb};
