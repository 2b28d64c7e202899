//! Lets a running step outlive its leader. The crate `abide_orphans` has the terms.
//!
//! `forwarder` keeps the attempts of a leader that has stepped down on this node. With `directory`, the next leader
//! finds them, and those that runners have named. It then runs [`crate::attempt::hold`] in place of a new attempt.

pub(crate) mod directory;
pub(crate) mod forwarder;
mod frames;
mod wire;
