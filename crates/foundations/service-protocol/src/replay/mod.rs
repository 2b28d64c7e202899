//! Replays a journal against an endpoint without executing its steps.
//!
//! An SDK executes a step only after it has consumed all recorded commands. Each request therefore has a *barrier*: a
//! second Input, which no handler can match. The error of the SDK then tells how far the handler has come. Start at
//! [`Recording::probes`].

mod declaration;
mod export;
mod header_order;
mod probe;
mod recording;
mod sdks;

pub use declaration::{DECLARE_IT, NO_REPLAY, can_replay};
pub use export::ExportError;
pub use probe::{Difference, HEADER, Probe, Verdict, failed};
pub use recording::Recording;
pub use sdks::{TESTED_SDKS, is_tested, needed_sdk};
