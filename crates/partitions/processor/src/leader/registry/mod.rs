//! The instances of services that clients discover by name.
//!
//! Start at [`instances`]. [`leases`] removes silent instances, and [`instance_changes`] informs the nodes that follow
//! a service.

pub(super) mod instance_changes;
pub(super) mod instances;
pub(super) mod leases;
