//! Starts and stops a member of a cluster: its connections, controller, partitions and background tasks.
//!
//! The server and the simulation both run this code, so that a seed fails if a node lacks a call. They differ only in
//! the [`Parts`] that they pass in. Code in this crate must therefore use `abide_clock`, and must open no file, socket
//! or thread. Start at [`start()`].

mod background;
mod floor;
mod hand_over;
mod header_key;
mod parts;
mod start;
mod stop;

pub use background::membership::{Exclusion, check_membership, supports};
pub use floor::OlderMember;
pub use parts::{Options, Parts, Storage, controller_options};
pub use start::{Engine, join, start};
pub use stop::stop;
