//! What operators do to a cluster while clients call it: [`commands`], [`backups`], [`releases`] and [`recover_logs`],
//! also after [`losses`]. `directories` takes the whole cluster back in time.
//! `requests` sends the commands to the real services of a node. `waits` tells when the cluster
//! is ready for the next step.

pub mod backups;
pub mod commands;
pub(super) mod directories;
pub mod losses;
pub(super) mod machines;
pub mod recover_logs;
pub mod releases;
pub(super) mod requests;
pub(super) mod waits;
