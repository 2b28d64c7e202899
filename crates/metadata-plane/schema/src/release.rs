//! Changes the traffic of deployments: standby, promotion, rollback and ramps. Start at [`promote`].
//!
//! Each change returns the same schema if it is in effect already, so that it can be repeated.

use abide_types::{DeploymentId, Timestamp};

use crate::deployment::Deployment;
use crate::evidence::Evidence;
use crate::ramp::{Ramp, RampPlan};
use crate::register::{Discovered, RegisterError, RegisterOptions, Registered, register};
use crate::schema::Schema;
use crate::traffic::{Release, ReleaseKind, Traffic};

/// Why the traffic cannot be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrafficError {
    /// The deployment does not exist.
    #[error("The requested deployment '{0}' does not exist")]
    NotFound(DeploymentId),
    /// The steps of a ramp are invalid.
    #[error("invalid steps: use ascending percentages from 1 to 100, such as 5, 25, 100")]
    Steps,
    /// A rollback would leave all services of the deployment without a deployment to run on.
    #[error("cannot roll back {0}: no earlier deployment has its services")]
    NoEarlier(DeploymentId),
    /// A ramp needs a deployment to take traffic from.
    #[error("cannot ramp {0}: no other deployment receives the invocations of its services")]
    NoOther(DeploymentId),
    /// One of the deployment's services has a ramp already.
    #[error("service '{service}' has a ramp to {candidate} already: promote that deployment or roll it back")]
    Ramping {
        /// The service.
        service: String,
        /// The candidate of that ramp.
        candidate: DeploymentId,
    },
    /// The candidate could not run all invocations that the ingress accepts.
    #[error("cannot ramp {0}: it lacks the handler {1}, or has it with another type")]
    LacksHandler(DeploymentId, String),
}

/// Registers an endpoint without giving it traffic.
pub fn register_standby(
    schema: &Schema,
    discovered: Discovered,
    options: &RegisterOptions<'_>,
) -> Result<(Schema, Registered), RegisterError> {
    let (next, registered) = register(schema, discovered, options)?;
    let id = registered.deployment();
    let (Registered::Created(_) | Registered::Replaced(_), Some(new)) = (registered, next.deployment(id)) else {
        return Ok((next, registered));
    };
    if schema.deployment(id).is_some_and(|old| schema.has_traffic(old)) {
        return Err(RegisterError::HasTraffic(id));
    }
    let mut traffic = schema.traffic().clone();
    traffic.standby.extend(new.services.keys().map(|name| (id, name.clone())));
    Ok((schema.with_traffic(new.clone(), traffic), registered))
}

/// Gives a deployment all new invocations of its services.
pub fn promote(schema: &Schema, id: DeploymentId, at: Timestamp) -> Result<Schema, TrafficError> {
    promote_for(schema, id, at, "")
}

fn promote_for(schema: &Schema, id: DeploymentId, at: Timestamp, reason: &str) -> Result<Schema, TrafficError> {
    let mut deployment = known(schema, id)?.clone();
    let mut traffic = schema.traffic().clone();
    traffic.activate(id);
    // A promotion of the current deployment takes the traffic back from a candidate.
    for name in deployment.services.keys() {
        if let Some((candidate, _)) = schema.candidate_of(name) {
            traffic.ramps.remove(&candidate);
        }
    }
    for (name, service) in &mut deployment.services {
        let others = schema.deployments().filter(|other| other.id != id);
        let others = others.filter(|other| !traffic.is_standby(other.id, name));
        let mut revisions = others.filter_map(|other| other.services.get(name));
        if !schema.is_current(id, name) && revisions.any(|other| service.revision <= other.revision) {
            service.revision = schema.next_revision(name);
        }
    }
    let release = release(&deployment, ReleaseKind::Promoted, at, reason);
    Ok(finish(schema, deployment, traffic, release))
}

/// Ends the ramp of a deployment, and returns its services to their earlier deployments. A service stays on the
/// deployment if it has no earlier one, or had another kind there. Fails if no service can return.
pub fn roll_back(schema: &Schema, id: DeploymentId, at: Timestamp, reason: &str) -> Result<Schema, TrafficError> {
    let deployment = known(schema, id)?;
    let mut traffic = schema.traffic().clone();
    traffic.ramps.remove(&id);
    for name in deployment.services.keys() {
        if can_roll_back(schema, deployment, name) {
            traffic.standby.insert((id, name.clone()));
        }
    }
    if !deployment.services.keys().any(|name| traffic.is_standby(id, name)) {
        return Err(TrafficError::NoEarlier(id));
    }
    let release = release(deployment, ReleaseKind::RolledBack, at, reason);
    Ok(finish(schema, deployment.clone(), traffic, release))
}

/// Whether a rollback of `deployment` would return the service `name` to an earlier deployment.
pub fn can_roll_back(schema: &Schema, deployment: &Deployment, name: &str) -> bool {
    let others = schema.deployments().filter(|other| other.id != deployment.id);
    let others = others.filter(|other| !schema.traffic().is_standby(other.id, name));
    let earlier = others.filter_map(|other| other.services.get(name)).max_by_key(|other| other.revision);
    // The state of an object does not fit a service of another kind.
    earlier.zip(deployment.services.get(name)).is_some_and(|(earlier, own)| earlier.kind == own.kind)
}

/// Begins a ramp. Services that only the candidate offers become available at once, because the candidate's handlers
/// may call them.
pub fn start_ramp(schema: &Schema, id: DeploymentId, plan: &RampPlan, at: Timestamp) -> Result<Schema, TrafficError> {
    let deployment = known(schema, id)?;
    if !Ramp::are_valid(&plan.steps) {
        return Err(TrafficError::Steps);
    }
    if schema.ramp(id).is_some_and(|ramp| ramp.started_at == at && ramp.plan == *plan) {
        return Ok(schema.clone());
    }
    let mut traffic = schema.traffic().clone();
    traffic.activate(id);
    for name in deployment.services.keys() {
        if let Some((candidate, _)) = schema.candidate_of(name) {
            let service = name.clone();
            return Err(TrafficError::Ramping { service, candidate });
        }
        let Some(current) = schema.service(name).ok().filter(|current| current.deployment != id) else {
            continue;
        };
        for wanted in current.handlers() {
            let offered = schema.resolve_at(id, name, &wanted.handler);
            let kinds = (wanted.service_kind, wanted.handler_kind);
            if !offered.is_ok_and(|offered| (offered.service_kind, offered.handler_kind) == kinds) {
                return Err(TrafficError::LacksHandler(id, format!("{name}/{}", wanted.handler)));
            }
        }
        traffic.standby.insert((id, name.clone()));
    }
    if !deployment.services.keys().any(|name| traffic.is_standby(id, name)) {
        return Err(TrafficError::NoOther(id));
    }
    if plan.steps[0] == 100 {
        return promote_for(schema, id, at, &Evidence::default().summary());
    }
    let ramp = Ramp { plan: plan.clone(), step: 0, earlier_at: Vec::new(), started_at: at, step_at: at };
    traffic.ramps.insert(id, ramp);
    let release = release(deployment, ReleaseKind::RampStarted, at, "");
    Ok(finish(schema, deployment.clone(), traffic, release))
}

/// Begins the next stage of a ramp, if there is one. A stage of 100 % is the promotion, which records `evidence`.
pub fn advance_ramp(schema: &Schema, id: DeploymentId, at: Timestamp, evidence: &str) -> Result<Schema, TrafficError> {
    let deployment = known(schema, id)?;
    let mut traffic = schema.traffic().clone();
    if let Some(ramp) = traffic.ramps.get_mut(&id).filter(|ramp| ramp.next_at().is_some()) {
        ramp.earlier_at.push(ramp.step_at);
        ramp.step += 1;
        ramp.step_at = at;
        if ramp.percent() == 100 {
            return promote_for(schema, id, at, evidence);
        }
    }
    Ok(schema.with_traffic(deployment.clone(), traffic))
}

fn known(schema: &Schema, id: DeploymentId) -> Result<&Deployment, TrafficError> {
    schema.deployment(id).ok_or(TrafficError::NotFound(id))
}

fn release(deployment: &Deployment, kind: ReleaseKind, at: Timestamp, reason: &str) -> Release {
    Release {
        // Routing compares the two times, which can come from the clocks of different nodes.
        at: at.max(deployment.created_at),
        deployment: deployment.id,
        services: deployment.services.keys().cloned().collect(),
        kind,
        reason: reason.to_owned(),
    }
}

fn finish(schema: &Schema, deployment: Deployment, mut traffic: Traffic, release: Release) -> Schema {
    if traffic == *schema.traffic() && schema.deployment(deployment.id) == Some(&deployment) {
        return schema.clone();
    }
    traffic.remember(release);
    schema.with_traffic(deployment, traffic)
}

#[cfg(test)]
mod tests;
