//! The removal of deployments that nothing needs.
