//! Connections, messages and calls between nodes.
//!
//! Nodes communicate through a single port per node, the *node port*, in two ways: the [`Fabric`]
//! carries everything in the path of a request (records, acknowledgements, calls between
//! partitions), and gRPC ([`proto`]) serves infrequent operations. [`sniff`] distinguishes them.
//! Start at [`Fabric::send`] and [`Fabric::call`].
//!
//! The crates that register a [`Handler`] define the payloads.

mod clocks;
mod connection;
mod dialer;
mod fabric;
mod frame;
mod handler;
mod inbound;
mod link;
mod node;
mod node_state;
mod options;
mod outbound;
mod outbox;
mod peer_dialer;
pub mod proto;
mod proxy;
mod replica_state;
mod shared;
mod sniff;
mod status;

pub use dialer::{Dialer, Dialing, Stream, Tcp};
pub use fabric::Fabric;
pub use frame::PREFACE;
pub use handler::{Handler, Reply, Service};
pub use node_state::{NodeLiveness, NodeMembership, Phase};
pub use options::{FabricOptions, Identity, MayBe, Peer};
pub use outbox::{CallError, SendError};
pub use proxy::{Proxy, ProxyError};
pub use replica_state::{ReplicaRole, ReplicaState};
pub use sniff::{Rewound, Sniffed, sniff, tunnels_preface};
pub use status::PeerState;
