//! Chooses among the registered instances of a service. Start at [`balancer::Balancers::choose`].

pub(crate) mod balancer;
pub(crate) mod instances;
