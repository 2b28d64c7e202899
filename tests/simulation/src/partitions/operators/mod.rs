//! What operators do to a cluster while clients call it: [`commands`], [`backups`], [`releases`] and [`recover_logs`],
//! also after [`losses`].
//! `waits` tells when the cluster is ready for the next step.

pub mod backups;
pub mod commands;
pub mod losses;
mod machines;
pub mod recover_logs;
pub mod releases;
pub(super) mod waits;
