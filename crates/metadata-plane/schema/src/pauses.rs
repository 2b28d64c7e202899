//! Finds the rules that keep a deployment from running invocations. Start at [`RuleBook::pause_of_ramp`].

use abide_types::{DeploymentId, Timestamp};

use crate::limits::RuleBook;
use crate::schema::Schema;

impl RuleBook {
    /// A ramp sends a share of the calls to a new deployment, the candidate, and compares their outcomes with those at
    /// the current deployments. Returns a description of a pause that prevents this comparison, if there is one.
    ///
    /// Rules for scopes, keys and clients are not considered. They stop only some invocations, and the ramp counts
    /// those as having no result yet. The text names no service, because clients that may not read all services see it.
    pub fn pause_of_ramp(&self, schema: &Schema, candidate: DeploymentId, now: Timestamp) -> Option<&'static str> {
        if self.pauses_deployment(candidate, now) {
            return Some("a rule pauses the candidate");
        }
        for service in schema.services_of(candidate) {
            let name = &service.name;
            let handlers = service.handlers().map(|handler| format!("service:{name}/{}", handler.handler));
            let mut subjects = handlers.chain([format!("service:{name}")]);
            if subjects.any(|subject| self.pauses(&subject, now)) {
                return Some("a rule pauses a service or a handler of the candidate");
            }
            if schema.service(name).is_ok_and(|current| self.pauses_deployment(current.deployment, now)) {
                return Some("a rule pauses the current deployment");
            }
        }
        None
    }

    /// Whether a rule prevents all attempts at a deployment.
    pub fn pauses_deployment(&self, id: DeploymentId, now: Timestamp) -> bool {
        self.pauses(&format!("deployment:{id}"), now)
    }

    fn pauses(&self, subject: &str, now: Timestamp) -> bool {
        self.rule(subject).is_some_and(|(_, rule)| rule.limits.is_closed(now))
    }
}
