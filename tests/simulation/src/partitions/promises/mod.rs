//! Compares what status and the commands of `abidectl` promise with what the cluster does.
//!
//! A random `operator` takes steps at any time, also while nodes are down and replicas move. Each step tests a promise:
//!
//! | module | promise |
//! | --- | --- |
//! | `commands` | A refused command has changed nothing, and an accepted one has stopped nothing. |
//! | `tolerance` | The cluster survives the failures that status allows, and the lost disks that `--wait` allows. |
//! | `advice` | A command that a problem advises is accepted, and ends the problem. |
//! | `moves` | The failure of a node that receives a replica stops nothing. |
//! | `resources` | Replicas follow the zones, roles and disk space of nodes, and reach the best tolerance in the end. |
//! | `backups` | Each backup that was made stays listed and complete until it is deleted. |
//!
//! Start at [`scenario::run`].

mod advice;
mod backups;
mod commands;
mod moves;
mod operator;
mod resources;
pub mod scenario;
mod tolerance;
