//! What operators do to a cluster while clients call it: [`commands`], [`backups`], [`releases`] and [`recover_logs`].
//! `waits` tells when the cluster is ready for the next step.

pub mod backups;
pub mod commands;
mod machines;
pub mod recover_logs;
pub mod releases;
pub(super) mod waits;
