//! Lets the cluster follow the StatefulSet that runs it, so that no change of the set needs an operator.
//!
//! A pod beyond the number of replicas drains itself before it stops ([`stopping`]), and the others then remove it
//! ([`departed`]). A pod with a new volume removes its former self ([`replacing`]). All use the same checks as
//! `abidectl nodes`. [`pods`] records which nodes belong to the set, and [`location`] finds the zone of a pod.

mod api;
pub mod departed;
pub mod location;
mod pods;
pub mod replacing;
mod stateful_set;
pub mod stopping;

pub use stateful_set::StatefulSet;
