//! What needs a deployment. The list of needs, a deletion and a prune all use this definition.
//!
//! A [`Survey`] reads the accepted work from the partitions once. [`Survey::needs`] assigns that work to the
//! deployments of a schema. To remove deployments, start at [`Context::remove_unneeded`].

use std::collections::{BTreeMap, BTreeSet};

use abide_inspection::dependents::Dependents;
use abide_metadata::keys;
use abide_schema::{Deployment, Schema};
use abide_supervisor::may_block;
use abide_types::DeploymentId;

use crate::context::Context;
use crate::engine::StoreError;
use crate::error::AdminError;

/// Surveys before a removal fails because the traffic keeps changing.
const SURVEYS_MAX: u32 = 5;

/// The name of a service and that of its handler.
pub(crate) type HandlerName = (String, String);

/// The needs by deployment. A deployment that nothing needs has no entry.
pub(crate) type AllNeeds = BTreeMap<DeploymentId, Needs>;

/// What needs one deployment. The maps have only handlers that the current deployment of their service lacks.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    /// Whether the deployment receives new invocations.
    pub(crate) has_traffic: bool,
    /// The number of unfinished invocations that have begun at the deployment.
    pub(crate) started: u64,
    /// The numbers of invocations that will begin at the deployment.
    pub(crate) waiting: BTreeMap<HandlerName, u64>,
    /// The handlers of schedules, by the name of the schedule.
    pub(crate) schedules: BTreeMap<String, HandlerName>,
    /// The handlers of subscriptions, by the id of the subscription.
    pub(crate) subscriptions: BTreeMap<String, HandlerName>,
}

/// The accepted work in all partitions. There is no survey unless each partition has answered.
pub(crate) struct Survey {
    /// The names of the schedules of each handler. Paused and ended ones count: they can be resumed and backfilled.
    schedules: BTreeMap<HandlerName, Vec<String>>,
    invocations: Dependents,
}

impl Survey {
    /// Reads the schedules, and counts the invocations of the services that `deployments` have.
    pub(crate) async fn read(context: &Context, deployments: &[&Deployment]) -> Result<Self, AdminError> {
        let schedules = Self::schedules(context).await?;
        let invocations = Dependents::counted(context.engine.partitions(), deployments).await?;
        Ok(Self { schedules, invocations })
    }

    /// Like [`Self::read`], but reads each invocation. The counts of a deposed leader must not allow a removal.
    async fn read_rows(context: &Context, deployments: &[&Deployment]) -> Result<Self, AdminError> {
        let schedules = Self::schedules(context).await?;
        let invocations = Dependents::stored(context.engine.partitions(), deployments).await?;
        Ok(Self { schedules, invocations })
    }

    async fn schedules(context: &Context) -> Result<BTreeMap<HandlerName, Vec<String>>, AdminError> {
        let mut schedules = BTreeMap::<_, Vec<_>>::new();
        for schedule in context.engine.schedules().await? {
            if let Some(definition) = schedule.definition {
                schedules.entry((definition.service, definition.handler)).or_default().push(schedule.name);
            }
        }
        Ok(schedules)
    }

    /// What needs each deployment of `schema`. The result is complete only for the surveyed deployments.
    pub(crate) fn needs(&self, schema: &Schema) -> AllNeeds {
        let mut all = AllNeeds::new();
        let current = schema.services().map(|service| service.deployment);
        let candidates = schema.ramps().map(|(id, _)| id);
        for id in current.chain(candidates) {
            all.entry(id).or_default().has_traffic = true;
        }
        for deployment in schema.deployments() {
            let started = self.invocations.started_at(deployment);
            if started > 0 {
                all.entry(deployment.id).or_default().started = started;
            }
        }
        // Other work follows the traffic of its service, and so needs no particular deployment.
        let is_fallback =
            |id: DeploymentId, service: &str| !schema.is_current(id, service) && schema.ramp(id).is_none();
        for (id, target, count) in self.invocations.waiting(schema) {
            if is_fallback(id, &target.service) {
                let handler = (target.service.clone(), target.handler.clone());
                *all.entry(id).or_default().waiting.entry(handler).or_default() += count;
            }
        }
        let fallback_for = |(service, handler): &HandlerName| {
            let id = schema.resolve_retained(service, handler).ok()?.deployment;
            is_fallback(id, service).then_some(id)
        };
        for (handler, names) in &self.schedules {
            if let Some(id) = fallback_for(handler) {
                let schedules = names.iter().map(|name| (name.clone(), handler.clone()));
                all.entry(id).or_default().schedules.extend(schedules);
            }
        }
        for subscription in schema.subscriptions() {
            let handler = (subscription.service.clone(), subscription.handler.clone());
            if let Some(id) = fallback_for(&handler) {
                all.entry(id).or_default().subscriptions.insert(subscription.id.to_string(), handler);
            }
        }
        all
    }
}

impl Context {
    /// Removes those of the `wanted` deployments that `choose` returns, with one change of the schema. Returns the
    /// wanted deployments that remain. `choose` must return no deployment that is needed.
    ///
    /// The schema can change during the survey, so `choose` sees it before the survey and at the removal. A deployment
    /// is removed only if it was chosen both times.
    pub(crate) async fn remove_unneeded(
        &self,
        wanted: &BTreeSet<DeploymentId>,
        choose: impl Fn(&Schema, &AllNeeds) -> Result<BTreeSet<DeploymentId>, AdminError> + Sync,
    ) -> Result<BTreeSet<DeploymentId>, AdminError> {
        for _ in 0..SURVEYS_MAX {
            let before = self.stored_schema().await?;
            let surveyed: Vec<_> = wanted.iter().filter_map(|id| before.deployment(*id)).collect();
            let mut survey = Survey::read_rows(self, &surveyed).await?;
            let chosen_before = wanted & &may_block(|| choose(&before, &survey.needs(&before)))?;
            survey.invocations.add_calls_in_transit(self.engine.partitions(), &surveyed).await?;

            let mut is_outdated = false;
            let change = self.change_schema(|schema| {
                is_outdated = may_have_regained_traffic(&surveyed, &before, schema);
                if is_outdated {
                    return Ok(schema.clone());
                }
                let needs = survey.needs(schema);
                let chosen = &chosen_before & &choose(schema, &needs)?;
                assert!(chosen.iter().all(|id| !needs.contains_key(id)), "a needed deployment was chosen");
                Ok(if chosen.is_empty() { schema.clone() } else { schema.without_deployments(&chosen) })
            });
            let after = change.await?;
            for deployment in chosen_before.iter().filter(|id| after.deployment(**id).is_none()) {
                tracing::info!(%deployment, "deployment deleted");
            }
            if !is_outdated {
                return Ok(wanted.iter().copied().filter(|id| after.deployment(*id).is_some()).collect());
            }
        }
        Err(StoreError::TooManyConflicts(keys::SCHEMA).into())
    }
}

/// Whether one of the `surveyed` deployments may have received new invocations at some time between two schemas. For
/// example, a rollback and a promotion restore the traffic, but leave invocations that the survey has not seen.
///
/// A new deployment gives no traffic to an old one, so registrations do not hold up a removal.
fn may_have_regained_traffic(surveyed: &[&Deployment], before: &Schema, after: &Schema) -> bool {
    let has_lost_current = before.services().any(|service| {
        after.deployment(service.deployment).is_none_or(|current| !current.services.contains_key(&service.name))
    });
    let is_replaced =
        |old: &&Deployment| after.deployment(old.id).is_some_and(|new| !revisions(old).eq(revisions(new)));
    before.releases().last() != after.releases().last() || has_lost_current || surveyed.iter().any(is_replaced)
}

fn revisions(deployment: &Deployment) -> impl Iterator<Item = (&str, u32)> {
    deployment.services.values().map(|service| (service.name.as_str(), service.revision))
}
