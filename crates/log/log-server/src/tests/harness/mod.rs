//! A log server whose disk is in memory, and whose tasks run only when the test lets them. Start at [`Server`].

mod database;
mod disk;
mod peers;
mod requests;
mod server;
mod tasks;

pub use disk::{Loss, MemoryDisk, Operation};
pub use peers::Peers;
pub use requests::{FIRST, LOG, Leader, OTHER, RECOVERED, Request, SECOND, chain};
pub use server::{FILE_BYTES, Mode, Server};
pub use tasks::{FILES, WRITER};
