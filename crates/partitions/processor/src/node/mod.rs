//! What exists once on a node and serves all of its partitions.
//!
//! | module | subject |
//! | --- | --- |
//! | `manager` | starts and stops replicas as the partition table says; start here |
//! | `context` | the log, the metadata, the invoker and the other things that each replica receives |
//! | `inbox`, `salvage_requests` | pass a request to the replica that it is for |
//! | `chain_store`, `leader_watch` | the chains of logs and the leaders of partitions, from the metadata plane |
//! | `catch_ups`, `slot_queue`, `value_memory` | share threads, slots and memory among the partitions |
//! | `rule_cache` | decodes the rules once for all leaders |
//! | `former_stores` | lists the stores of partitions that have moved to other nodes |

pub(crate) mod catch_ups;
pub(crate) mod chain_store;
pub(crate) mod context;
pub(crate) mod former_stores;
pub(crate) mod inbox;
pub(crate) mod leader_watch;
pub(crate) mod manager;
pub(crate) mod rule_cache;
pub(crate) mod salvage_requests;
pub(crate) mod slot_queue;
pub(crate) mod value_memory;
