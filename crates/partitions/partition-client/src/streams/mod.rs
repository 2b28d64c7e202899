//! Changes, reads and follows streams.
//!
//! [`PartitionClient::change_stream`] and [`PartitionClient::read_stream`] are single requests to a leader. A
//! [`Reader`] follows a stream, and shares one waiting request with the other readers of its node.

mod reader;
mod tails;

use std::time::Duration;

use abide_schema::StreamSettings;
pub use abide_state_machine::proto::{
    ChangeStream, Empty, ReadStream, StreamChunk, StreamExpiry, StreamLimits, StreamOffset, StreamOperation,
    StreamPage, StreamPath, StreamProducer, StreamReply, StreamStatus, read_stream::From as Start,
    stream_expiry::Kind as ExpiryKind,
};
use abide_state_machine::proto::{StreamRequest, command::Kind};
use abide_state_machine::streams::data_key;
pub use abide_state_machine::streams::{APPEND_BYTES_MAX, JSON, PAGE_BYTES, PathError, StreamId};
use abide_types::Timestamp;
use bytes::Bytes;

pub use self::reader::Reader;
pub use self::tails::Tails;
use crate::api::RouteError;
use crate::client::{request_id, unexpected};
use crate::protocol::{Request, Response};
use crate::scan::ScanError;
use crate::{PartitionClient, millis};

/// The reply to a request is stored for this long after its last possible retry, because clocks differ.
const REPLY_MARGIN: Duration = Duration::from_secs(30);
/// The deadlines of requests are multiples of this, so that a partition deletes many replies at once.
const DEADLINE_STEP_MS: u64 = 10_000;

/// Converts the settings of a service to the limits that each write to its streams has to carry.
pub fn limits_of(settings: StreamSettings) -> StreamLimits {
    StreamLimits { retention_ms: millis(settings.retention), size_max: settings.size_max }
}

/// The error message for a service whose streams are not enabled, with the remedy.
pub fn not_enabled(service: &str) -> String {
    format!("the service '{service}' has no streams: register it, and run `abide streams enable {service}`")
}

impl PartitionClient {
    /// Applies a command to a stream exactly once, even if the leader fails meanwhile. Fills in the ids of the stream
    /// and of the request.
    pub async fn change_stream(&self, id: StreamId, mut change: ChangeStream) -> Result<StreamReply, RouteError> {
        change.id = Bytes::from(id);
        if change.producer.is_none() {
            let deadline = abide_clock::time_of_day() + self.leader_timeout + REPLY_MARGIN;
            change.request = Some(StreamRequest {
                id: request_id(),
                deadline: Timestamp::from_system(deadline).0.next_multiple_of(DEADLINE_STEP_MS),
            });
        }
        let partition = self.partition_of(&id);
        match self.ask(partition, Request::Propose(Kind::ChangeStream(Box::new(change)))).await? {
            Response::StreamReply(reply) => Ok(*reply),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Reads a page of a stream. Unless the request waits, a page that is marked as up to date has all appends that
    /// were acknowledged before the request.
    pub async fn read_stream(&self, id: StreamId, mut read: ReadStream) -> Result<StreamPage, RouteError> {
        read.id = Bytes::from(id);
        let partition = self.partition_of(&id);
        match self.ask(partition, Request::ReadStream(Box::new(read))).await? {
            Response::StreamPage(page) => Ok(*page),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Reads the data of a large append, which the leader leaves out of its page. If the stream has been deleted since,
    /// the page gets the status `UnknownStream`.
    pub async fn complete_page(&self, id: StreamId, page: &mut StreamPage) -> Result<(), ScanError> {
        if let [chunk] = &mut page.chunks[..]
            && chunk.data.is_empty()
        {
            let key = data_key(&id, chunk.end.unwrap_or_default());
            match self.row(self.partition_of(&id), key).await? {
                Some(data) => chunk.data = data,
                None => page.set_status(StreamStatus::UnknownStream),
            }
        }
        Ok(())
    }
}
