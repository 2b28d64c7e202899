//! What the status of a reply means. Clients of the ingress and handlers get the same codes and messages.

use super::changes::PRODUCERS_MAX;
use crate::proto::StreamStatus;

impl StreamStatus {
    /// Returns the HTTP status and the message of the error, or `None` if the request has succeeded.
    pub fn error(self) -> Option<(u16, &'static str)> {
        const _: () = assert!(PRODUCERS_MAX == 10_000, "a message states the limit");
        Some(match self {
            Self::Done | Self::Repeated => return None,
            Self::EpochNotStarted => (400, "cannot append: a new Producer-Epoch must begin with Producer-Seq 0"),
            Self::OldEpoch => (403, "cannot append: the producer has a higher epoch"),
            Self::UnknownStream => (404, "the stream does not exist"),
            Self::Closed => (409, "cannot append: the stream is closed"),
            Self::OtherContentType => (409, "cannot append: the stream has another content type"),
            Self::OtherSettings => {
                (409, "cannot create the stream: it exists with another content type, expiry or closure")
            }
            Self::OldSeq => (409, "cannot append: Stream-Seq must sort after that of the last append"),
            Self::ProducerGap => (409, "cannot append: an earlier Producer-Seq is missing"),
            Self::TooManyProducers => (409, "cannot append: the stream has 10,000 producers"),
            Self::UnknownOffset => {
                (410, "the offset is not part of this stream, which was deleted or restored: read from -1")
            }
            Self::Full => (413, "cannot append: the stream would exceed the stream_size_limit of its service"),
            Self::Late => {
                (503, "cannot confirm the request, which may have taken effect: it has reached its partition too late")
            }
            Self::Unsupported => (503, "streams need a newer version on some nodes: upgrade all nodes of the cluster"),
        })
    }
}
