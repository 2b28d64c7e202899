//! A node for the tests of single parts. The test decides what its log server, the metadata and its peers report.
//!
//! Its clock stands still except in [`pass`]. Start at [`TestNode`].

#![allow(clippy::unwrap_used, reason = "tests")]

mod chains;
mod disk;
mod log;
mod network;
mod node;

pub(crate) use chains::{STORAGE, chain, recovered, segment};
pub(crate) use disk::{Disk, content, invert_byte, write};
pub(crate) use node::{OWN, PARTITION, TestNode, incarnation, nodes, pass};
