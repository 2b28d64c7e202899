//! The ingestion API: invocations that other systems, such as connectors for Kafka, send over gRPC.
//!
//! A client sends records in order on one stream and learns up to which offset they are durably
//! accepted. After a failure it sends the later ones again, and partitions ignore the duplicates.
//! `ingress-http` passes the requests on. Start at [`Ingestion::respond`]; `session` handles one
//! stream and `record` converts one record.
//!
//! Not here: deduplication (`abide_state_machine`).

#[expect(missing_docs, clippy::all, reason = "generated code; the .proto file contains the documentation")]
pub mod proto {
    tonic::include_proto!("dev.restate.ingress.ingestion.v1");
}
mod metrics;
mod record;
mod rejection;
mod service;
mod session;

pub use service::{Ingestion, IngestionOptions};
