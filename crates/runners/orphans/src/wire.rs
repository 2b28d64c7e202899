//! What a leader asks of a forwarder, and the answer. Nodes and runners exchange both as protobuf.

use std::time::Duration;

use bytes::Bytes;

/// The most data in one [`Chunk`]. Chunks share their connection with the log, which they must not delay.
pub const CHUNK_BYTES_MAX: usize = 128 << 10;
/// How long [`Verb::Wait`] waits for data.
pub const READ_WAIT: Duration = Duration::from_secs(5);

/// A request about one orphan.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Order {
    /// The text of its [`Origin`](crate::Origin).
    #[prost(string, tag = "1")]
    pub origin: String,
    /// What to do.
    #[prost(enumeration = "Verb", tag = "2")]
    pub verb: i32,
    /// Where a read begins.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
}

/// What a forwarder has to do with an orphan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
pub enum Verb {
    /// Answer at once with what the tail has.
    Read = 0,
    /// The same, but first wait for new data or the end.
    Wait = 1,
    /// Forget the tail. The step may still finish, as after a pause.
    Release = 2,
    /// Forget the tail, and reset the stream to the handler, as after a kill.
    Abort = 3,
}

/// A part of a [`Tail`](crate::Tail). The default says that the forwarder has no such tail.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Chunk {
    /// Frames of the service protocol. They can begin and end within a frame.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    /// Where `data` begins. If that is not the requested offset, it is the beginning of the tail.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// The number of commands before the tail. All of them are committed.
    #[prost(uint32, tag = "3")]
    pub commands: u32,
    /// The number of the journal's notifications that the handler has received.
    #[prost(uint32, tag = "4")]
    pub notifications: u32,
    /// Whether the tail has further data now.
    #[prost(bool, tag = "5")]
    pub has_more: bool,
    /// Whether the attempt can still add data.
    #[prost(bool, tag = "6")]
    pub is_running: bool,
}
