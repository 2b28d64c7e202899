//! Creates, extends, closes and deletes streams. Start at [`Transaction::change_stream`].
//!
//! An ingress repeats a command after a failover, although the first try may have been committed. If the command has a
//! producer, its sequence number reveals the retry. Other commands carry the id of their request. Their reply is stored
//! under that id until a deadline, by which the ingress has stopped retrying.

use abide_types::Feature;
use abide_types::content_type::is_same_type;
use bytes::Bytes;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::StreamId;
use super::pages::PAGE_BYTES;
use super::rows::{self, Incarnation};
use crate::action::Action;
use crate::apply::Transaction;
use crate::proto::{
    ChangeStream, Stream, StreamChunk, StreamOffset, StreamOperation, StreamProducer, StreamReply, StreamStatus,
};
use crate::store::{StoreError, decode_row};

/// The most producers of one stream. Each has a row until the stream is deleted.
pub(super) const PRODUCERS_MAX: u32 = 10_000;

impl Transaction<'_> {
    /// Applies a command, unless it is the retry of one that was applied.
    pub(crate) fn change_stream(&mut self, change: ChangeStream) -> Result<StreamReply, StoreError> {
        if !self.has(Feature::Streams) {
            return Ok(reply(StreamStatus::Unsupported, None));
        }
        let Some(id) = StreamId::from_bytes(&change.id) else {
            return Ok(reply(StreamStatus::Unsupported, None));
        };
        let Some(request) = &change.request else {
            return self.change_once(&id, &change);
        };
        let key = rows::request_key(request);
        if let Some(row) = self.store.get(&key)? {
            return decode_row("decode the reply of a stream", &id, row);
        }
        // After the deadline, the reply to an earlier try may have been deleted, so a retry could not be recognized.
        if request.deadline <= self.at.0 {
            return Ok(reply(StreamStatus::Late, None));
        }
        let reply = self.change_once(&id, &change)?;
        self.heads.stream_requests.note(&key);
        self.store.create(key, reply.encode_to_vec().into());
        self.earn_upkeep();
        Ok(reply)
    }

    fn change_once(&mut self, id: &StreamId, change: &ChangeStream) -> Result<StreamReply, StoreError> {
        let Some(mut stream) = self.load_stream(id)? else {
            return match change.path {
                Some(_) => self.create_stream(id, change),
                None => Ok(reply(StreamStatus::UnknownStream, None)),
            };
        };
        let status = match change.operation() {
            StreamOperation::Append => return self.append_to_stream(id, stream, change),
            StreamOperation::Create
                if is_same_type(&stream.content_type, &change.content_type)
                    && (stream.expiry, stream.is_closed) == (change.expiry, change.closes) =>
            {
                self.renew_stream(id, &mut stream);
                StreamStatus::Repeated
            }
            StreamOperation::Create => StreamStatus::OtherSettings,
            StreamOperation::Delete => {
                self.retire_stream(id, &stream);
                StreamStatus::Done
            }
            StreamOperation::Renew => {
                self.renew_stream(id, &mut stream);
                StreamStatus::Done
            }
        };
        Ok(reply(status, Some(&stream)))
    }

    fn create_stream(&mut self, id: &StreamId, change: &ChangeStream) -> Result<StreamReply, StoreError> {
        let id = *id;
        let number = self.incarnation();
        let mut incarnation = Incarnation { id, number };
        // One record can delete a stream and create it again. Skip the incarnations whose parts still await deletion.
        while self.store.get(&incarnation.expiry(0))?.is_some() {
            incarnation.number += 1;
        }
        let end = StreamOffset {
            incarnation: incarnation.number,
            messages: 0,
            // The time distinguishes clusters, whose incarnations can be equal.
            hash: xxh3_64_with_seed(&change.id, self.at.0 ^ u64::from(self.unique().1) << 48),
        };
        let stream = Stream {
            path: change.path.clone(),
            content_type: change.content_type.clone(),
            end: Some(end),
            created_at: self.at.0,
            expiry: change.expiry,
            ..Stream::default()
        };
        self.append_to_stream(&id, stream, change)
    }

    /// Applies an append to `stream`. If the command is not accepted, nothing is stored, even if `stream` is new.
    fn append_to_stream(
        &mut self,
        id: &StreamId,
        mut stream: Stream,
        change: &ChangeStream,
    ) -> Result<StreamReply, StoreError> {
        let incarnation = Incarnation::of(id, &stream);
        let key = change.producer.as_ref().map(|producer| incarnation.producer(&producer.id));
        let row = key.as_ref().map(|key| self.store.get(key)).transpose()?.flatten();
        let mut last = row.map(|row| decode_row("decode a producer", id, row)).transpose()?;
        let status = judge(&stream, change, last.as_ref());
        if status == StreamStatus::Done {
            if let Some((key, producer)) = key.zip(change.producer.as_ref()) {
                let accepted = StreamProducer { id: String::new(), ..*producer };
                self.store.put(key, accepted.encode_to_vec().into());
                if last.replace(accepted).is_none() {
                    stream.producers += 1;
                    self.earn_upkeep();
                }
            }
            if !change.data.is_empty() {
                self.add_chunk(incarnation, &mut stream, change);
            }
            stream.seq = change.seq.clone().or(stream.seq);
            stream.owner = change.owner.clone().or(stream.owner);
            stream.is_closed = change.closes;
            stream.limits = change.limits;
            self.save_changed_stream(id, &mut stream);
        }
        Ok(StreamReply { producer: last, ..reply(status, Some(&stream).filter(|stream| stream.due > 0)) })
    }

    fn add_chunk(&mut self, incarnation: Incarnation, stream: &mut Stream, change: &ChangeStream) {
        let start = stream.end.unwrap_or_default();
        let end = StreamOffset {
            messages: start.messages + u64::from(change.messages.max(1)),
            hash: xxh3_64_with_seed(&change.data, start.hash),
            ..start
        };
        let key = incarnation.chunk(end.messages);
        let mut chunk = StreamChunk {
            start: Some(start),
            end: Some(end),
            size: change.data.len() as u32,
            data: change.data.clone(),
        };
        if chunk.data.len() > PAGE_BYTES {
            // Large data gets its own row, which neither the leader's read of a page nor a deletion has to load.
            let data = Bytes::copy_from_slice(&std::mem::take(&mut chunk.data));
            self.store.create(rows::data_of(&key), data);
        }
        self.store.create(key, chunk.encode_to_vec().into());
        self.earn_stream_upkeep(chunk.data.len());
        stream.end = Some(end);
        stream.size += u64::from(chunk.size);
    }

    /// Saves a stream that has changed, and tells the leader to answer its waiting readers.
    pub(super) fn save_changed_stream(&mut self, id: &StreamId, stream: &mut Stream) {
        stream.modified_at = self.at.0;
        self.save_used_stream(id, stream);
        self.actions.push(Action::StreamChanged { id: *id });
    }
}

/// Decides whether to accept an append, and returns `Done` if so. `last` is the last accepted append of its producer.
///
/// A repeated append is recognized first, even if the stream was closed since. Otherwise its writer would be told that
/// an accepted append has failed.
fn judge(stream: &Stream, change: &ChangeStream, last: Option<&StreamProducer>) -> StreamStatus {
    let of_producer =
        change.producer.as_ref().map_or(StreamStatus::Done, |producer| judge_producer(producer, last, stream));
    let only_closes = change.closes && change.data.is_empty();
    let size_max = change.limits.unwrap_or_default().size_max;
    match of_producer {
        StreamStatus::Repeated => StreamStatus::Repeated,
        _ if stream.is_closed && only_closes => StreamStatus::Repeated,
        _ if stream.is_closed => StreamStatus::Closed,
        _ if !change.data.is_empty() && !is_same_type(&stream.content_type, &change.content_type) => {
            StreamStatus::OtherContentType
        }
        StreamStatus::Done if change.seq.is_some() && change.seq <= stream.seq => StreamStatus::OldSeq,
        StreamStatus::Done
            if !change.data.is_empty() && (1..stream.size + change.data.len() as u64).contains(&size_max) =>
        {
            StreamStatus::Full
        }
        status => status,
    }
}

fn judge_producer(next: &StreamProducer, last: Option<&StreamProducer>, stream: &Stream) -> StreamStatus {
    match last {
        None if next.seq > 0 => StreamStatus::ProducerGap,
        None if stream.producers >= PRODUCERS_MAX => StreamStatus::TooManyProducers,
        Some(last) if next.epoch < last.epoch => StreamStatus::OldEpoch,
        Some(last) if last.epoch < next.epoch && next.seq > 0 => StreamStatus::EpochNotStarted,
        Some(last) if last.epoch == next.epoch && next.seq <= last.seq => StreamStatus::Repeated,
        Some(last) if last.epoch == next.epoch && last.seq < next.seq - 1 => StreamStatus::ProducerGap,
        _ => StreamStatus::Done,
    }
}

fn reply(status: StreamStatus, stream: Option<&Stream>) -> StreamReply {
    StreamReply {
        status: status as i32,
        end: stream.and_then(|stream| stream.end),
        is_closed: stream.is_some_and(|stream| stream.is_closed),
        producer: None,
    }
}
