//! Completes the definitions that were written by Abide 0.8.0 or earlier.

use crate::declared::{Declared, Tunables};
use crate::deployment::ServiceDefinition;

/// What the code of a service has probably declared. These versions store only the values that are in effect.
pub(super) fn estimate_declared(service: &ServiceDefinition) -> Declared {
    // Privacy always counts as the operator's. New code can then make the service private, but never public.
    let settings = Tunables { private: false, ..service.tunables() };
    Declared { settings, is_estimate: true }
}
