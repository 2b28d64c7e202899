//! Frees the invocations that wait for the rule of a deployment to which they would no longer go.
//!
//! An invocation gets its deployment with its first step. Until then, it waits under the rule of the deployment that its
//! service had at its last turn. Its lane therefore has a *route*, a subject that describes the traffic of the service at
//! that time. When a release or a rollback outdates the route, the lane passes all checks. Its invocations then wait
//! without subjects, and their next turn finds the right ones. Start at [`Scheduler::set_schema`].

use std::sync::Arc;

use abide_schema::Schema;

use crate::lane::{Lane, LaneState, ROUTE};
use crate::scheduler::Scheduler;

/// The route of invocations that stay on their deployment.
const PINNED: &str = "route:pinned";
const DEPLOYMENT: &str = "deployment:";

impl Scheduler {
    /// Replaces the schema against which routes are checked. Lanes have no routes until this is called.
    pub fn set_schema(&mut self, schema: Arc<Schema>) {
        self.schema = Some(schema);
        let outdated = self.lanes.iter().filter(|(_, lane)| self.is_outdated(lane));
        for id in outdated.map(|(id, _)| id).collect::<Vec<_>>() {
            if let LaneState::AtLevel(turn, level, _) = &self.lanes[id].lane_state {
                self.rules.unblock(level, *turn);
                self.leave_turn(id, LaneState::Aside);
                self.settle(id);
            }
        }
    }

    /// The route to add to the `subjects` of an invocation of `service`. `None` unless one of them is a deployment.
    pub fn route(&self, subjects: &[String], service: &str, is_pinned: bool) -> Option<String> {
        let deployment = subjects.iter().find_map(|subject| subject.strip_prefix(DEPLOYMENT))?;
        let schema = self.schema.as_ref()?;
        if is_pinned {
            return Some(PINNED.to_owned());
        }
        let is_registered = deployment.parse().is_ok_and(|id| schema.deployment(id).is_some());
        let Some(current) = schema.service(service).ok().filter(|_| is_registered) else {
            return Some(format!("{ROUTE}removed"));
        };
        let ramp = schema.candidate_of(service).map(|(id, ramp)| format!(" {id} {}", ramp.plan.steps[ramp.step]));
        Some(format!("{ROUTE}{} {}{}", current.deployment, current.revision, ramp.unwrap_or_default()))
    }

    /// Whether the invocations of a lane may now belong to another deployment than the one among its subjects. That
    /// includes a lane without a route, such as one that an earlier version has stored.
    pub(crate) fn is_outdated(&self, lane: &Lane) -> bool {
        let subjects = &lane.description.subjects;
        let is_pinned = subjects.iter().any(|subject| subject == PINNED);
        self.route(subjects, &lane.description.service, is_pinned).is_some_and(|route| !subjects.contains(&route))
    }
}
