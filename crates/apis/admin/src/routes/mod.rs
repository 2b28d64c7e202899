//! The routes of the API, one file per resource.
//!
//! Each resource exports `router()`, which returns a [`table::RouteTable`]; the server merges them. It also exports
//! `Api`, its part of the document that `openapi` serves. `bodies` has the JSON that several resources share.

mod answers;
pub(crate) mod batches;
mod bodies;
pub(crate) mod cluster;
mod deployment_batches;
mod deployment_removal;
mod deployment_requests;
mod deployment_versions;
mod deployment_warnings;
pub(crate) mod deployments;
mod doubts;
pub(crate) mod figures;
pub(crate) mod imports;
pub(crate) mod incident_handler;
pub(crate) mod incidents;
mod invocation_bodies;
pub(crate) mod invocation_events;
pub(crate) mod invocations;
pub(crate) mod kafka_clusters;
mod large_failures;
mod limit_bodies;
pub(crate) mod limits;
pub(crate) mod object_state;
pub(crate) mod openapi;
pub(crate) mod payloads;
pub(crate) mod placement;
mod planner;
pub(crate) mod plans;
pub(crate) mod pruning;
pub(crate) mod query;
mod questions;
pub(crate) mod repairs;
pub(crate) mod replays;
pub(crate) mod runners;
mod schedule_bodies;
mod schedule_warnings;
pub(crate) mod schedules;
pub(crate) mod search;
pub(crate) mod services;
pub(crate) mod session;
pub(crate) mod streams;
pub(crate) mod subscriptions;
pub(crate) mod summary;
pub(crate) mod system;
pub(crate) mod table;
pub(crate) mod traffic;
mod tree_results;
mod values;
pub(crate) mod web_ui;
pub(crate) mod why;
