//! The replicated log of a partition: one epoch, one segment, one writer.
//!
//! A [`LogChain`] lists the segments of a log. The leader's [`Sequencer`] assigns LSNs, streams
//! records to all replicas, and commits a record when a write quorum has stored it. [`take_over`]
//! fences the last segment, copies its uncommitted suffix to a new segment, and publishes that
//! segment by compare-and-set. A [`LogReader`] reads across segments. Start at [`take_over`].
//!
//! The rules are pure: [`Sequencer`], [`Takeover`] and [`ReplicaLog`] (the rules of a log server)
//! use neither tokio nor a network, and `tests/it/model/` checks them exhaustively. The client, the
//! reader and the takeover driver perform the I/O.
//!
//! # Why a wiped disk cannot lose records silently
//!
//! A log server generates a random [`StorageId`] when it creates its directory and sends it with
//! each reply. The chain records the storage of each replica of a segment. Replicas with a recorded
//! storage are *voters*: only their acknowledgements count toward a commit, only their replies
//! count toward a fence, and the quorum is computed from their number.
//!
//! - A replica with a wiped disk replies with another storage ID, so its reply does not count.
//! - A voter that kept its disk but does not know the segment has never acknowledged a record of
//!   it. It can safely count as empty.
//! - A replica that was unreachable when the segment began, and whose storage was unknown, receives
//!   records without a vote. [`promote_voters`] makes it a voter when it has all committed records.

mod chain;
mod client;
mod driver;
mod message;
mod published;
mod quorum;
mod reader;
mod record;
mod replica;
mod segment_writer;
mod sequencer;
mod takeover;
mod wire;

pub use chain::{
    ChainError, LogChain, PublishedChain, RecoveryMark, RecoveryOrder, Segment, SegmentReplica, StorageId,
};
pub use client::{Answer, BoxFuture, CallError, LocalLog, LogClient, LogTransport, Mailbox, ReplyCallback};
pub use driver::{
    ChainStore, ChainStoreError, Promotion, TakeOverError, TakeOverRequest, Taken, promote_voters, take_over,
};
pub use message::{
    AppendOutcome, AppendReply, AppendRequest, FenceOutcome, FenceReply, FenceRequest, ReadOutcome, ReadReply,
    ReadRequest, Refusal, SegmentStatus, TailReply,
};
pub use quorum::{fence_quorum, quorum_tail};
pub use reader::{Found, LogReader, ReadError};
pub use record::{CorruptRecord, Record};
pub use replica::{Admission, ReplicaLog, StoredSegment};
pub use segment_writer::SegmentWriter;
pub use sequencer::{CatchUp, Fenced, Sequencer, SequencerLimits};
pub use takeover::{Refused, Takeover, Wants};
pub use wire::{
    DecodeError, Incoming, IncomingCall, decode_call, decode_message, encode_fence_reply, encode_read_reply,
    encode_replies, encode_store_chain_reply, encode_tail_reply, encode_trim_reply,
};
