//! Runs one attempt at an endpoint.
//!
//! `plan` decides where and how it runs, and `slots` limits how many run. `run` starts it, `driver` does
//! the I/O, and `session` validates the frames without I/O. Start at [`run()`]. [`replay()`] sends a journal
//! without any effect. `hold` waits for the attempt of an earlier leader instead.

mod buffering;
mod driver;
pub(crate) mod handover;
pub(crate) mod head;
pub(crate) mod hold;
pub(crate) mod idle_limits;
mod interruptions;
mod lengths;
mod overlap;
mod plan;
mod replay;
pub(crate) mod request_limits;
mod run;
mod session;
pub(crate) mod shared;
pub(crate) mod slots;
mod timeouts;
mod trace;
pub(crate) mod unavailable;
pub(crate) mod unfinished;
mod waits;

pub(crate) use replay::replay;
pub(crate) use run::run;
