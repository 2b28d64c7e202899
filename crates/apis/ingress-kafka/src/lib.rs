//! Kafka ingress: records of subscribed topics become invocations, exactly once.
//!
//! Every worker runs one consumer per subscription ([`KafkaIngress`]). The consumers of a
//! subscription form a group, so that Kafka distributes the topic's partitions over the nodes. A
//! consumer reads records ([`session`]), converts them to invocations ([`record`]), sends them to
//! the leaders of their partitions in offset order ([`source`]), and stores an offset only after
//! all records up to it are durably accepted.
//!
//! **Invariant:** a batch from one partition of a topic to one partition of the cluster is accepted
//! before the next one is sent. The receiver stores the highest accepted position of each source
//! and ignores messages at or below it. Therefore a record that is read again, by any node, creates
//! no second invocation.
//!
//! A partition without a committed offset is read from the subscription's stored start ([`start`]).
//! A group that is ahead of the cluster, as after a restore, goes back to the stored [`checkpoints`].
//! A subscription stops if its topic uses offsets again, because it would skip their records ([`continuity`]).
//! Records that a broker has deleted before they were read are counted ([`position`]).
//! A consumer that cannot progress is listed in [`Outages`].
//!
//! Not here: the definition of subscriptions (`abide_schema`) and deduplication
//! (`abide_state_machine`).

mod checkpoints;
mod client;
mod continuity;
mod health;
mod metrics;
mod oauth;
mod options;
mod outages;
mod position;
mod reader;
mod record;
mod requests;
mod session;
mod start;
mod state;
mod subscriptions;
mod tls_files;
mod trace;

pub use self::metrics::LAG;
pub use checkpoints::await_start;
pub use options::KafkaOptions;
pub use outages::{Outage, Outages, Share};
pub use subscriptions::KafkaIngress;
