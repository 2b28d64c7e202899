//! The spans of a batch that a receiver has not accepted, which OTLP calls a partial success.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message as _;
use serde_json::Value;

/// The spans that a receiver has rejected. They must not be sent again.
#[derive(Debug, Default)]
pub(crate) struct Rejected {
    pub(crate) spans: u64,
    pub(crate) reason: String,
}

impl Rejected {
    /// Reads a response over HTTP, in JSON or Protobuf. Other bodies reject nothing.
    pub(crate) fn in_body(body: &[u8]) -> Self {
        let Ok(json) = serde_json::from_slice::<Value>(body) else {
            return ExportTraceServiceResponse::decode(body).unwrap_or_default().into();
        };
        let partial = &json["partialSuccess"];
        let spans = match &partial["rejectedSpans"] {
            // The usual form of a number with 64 bits.
            Value::String(text) => text.parse().ok(),
            number => number.as_u64(),
        };
        Self {
            spans: spans.unwrap_or_default(),
            reason: partial["errorMessage"].as_str().unwrap_or_default().to_owned(),
        }
    }
}

impl From<ExportTraceServiceResponse> for Rejected {
    fn from(response: ExportTraceServiceResponse) -> Self {
        let partial = response.partial_success.unwrap_or_default();
        Self { spans: u64::try_from(partial.rejected_spans).unwrap_or_default(), reason: partial.error_message }
    }
}
