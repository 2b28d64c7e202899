//! One parser for each kind of value that people write, for the configuration, the APIs and the command lines.
//!
//! Each accepts the usual spellings, and rejects ambiguous ones with the reason. `docs/reference/input.md` lists them.
//! Start at [`duration::parse`] for a value, and at [`shape::at`] for the names of fields.

pub mod address;
pub mod cron;
mod decimal;
pub mod duration;
pub mod names;
pub mod network;
pub mod number;
pub mod origin;
pub mod pem;
mod rate;
pub mod shape;
mod size;
pub mod text;
pub mod time;

pub use rate::{Rate, RateError};
pub use size::{ByteCount, ByteCountError};
