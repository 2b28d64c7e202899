//! Links the failed incidents whose invocations have called each other, so that they get one repair, and finds the calls
//! that their callers no longer wait for. Start at [`examine`].

use std::time::Duration;

use abide_admin_types::Time;
use abide_admin_types::incidents::{Advice, Incident};
use abide_admin_types::plans::Plan;
use tokio::time::{Instant, timeout_at};

use crate::cli::Filter;
use crate::invocations::plan::page;
use crate::server::Server;

/// A plan reads invocations, which the list does not. The incidents that are left after this time get no links.
const EXAMINED_WITHIN: Duration = Duration::from_secs(5);

/// What the first page of an incident's plan shows.
pub(super) struct Trees<'a> {
    /// The first incident whose repair reaches all invocations of this one. Often that is this one itself.
    repaired_by: &'a Incident,
    /// The incidents of their callers and callees.
    pub(super) linked: Vec<&'a Incident>,
    /// Whether none of the invocations can be repaired.
    needs_person: bool,
    /// When the first journal expires. No repair is possible afterwards.
    pub(super) expires_at: Option<Time>,
    /// How many invocations on the page have a caller that has awaited them and has stopped waiting.
    abandoned: usize,
    /// Whether the page has all invocations.
    is_whole: bool,
}

/// Returns one result for each incident.
pub(super) async fn examine<'a>(server: &Server, incidents: &'a [Incident]) -> Vec<Trees<'a>> {
    let deadline = Instant::now() + EXAMINED_WITHIN;
    let mut plans = Vec::new();
    for incident in incidents {
        let filter =
            Filter { service: Some(incident.service.clone()), incident: incident.id.clone(), ..Filter::default() };
        let plan = match incident.action.as_ref().map(|action| &*action.operation) {
            Some(operation @ ("repair" | "resume")) if incident.id.is_some() => {
                first_page(server, operation, &filter, deadline).await
            }
            _ => None,
        };
        plans.push(plan);
    }
    let reached = |plan: &Option<Plan>, other: &Incident| plan.as_ref()?.incidents.get(other.id.as_ref()?).copied();
    let all = || incidents.iter().zip(&plans);
    // A repair that has questions reaches nothing yet. It still asks about the callers with the same cause.
    let asks_about = |plan: &Option<Plan>, other: &Incident| {
        let handler = format!("{}/{}", other.service, other.handler);
        let questions = plan.iter().flat_map(|plan| plan.questions.iter().flatten());
        let about_it = questions.filter(|question| question.handler == handler);
        about_it.map(|question| question.trees.len() as u64).sum::<u64>() == other.count
    };
    let planned = Vec::from_iter(all().filter(|(_, plan)| plan.is_some()));
    let trees = all().map(|(incident, plan)| Trees {
        repaired_by: planned
            .iter()
            .find(|(candidate, plan)| {
                reached(plan, incident) == Some(incident.count)
                    || candidate.cause == incident.cause && asks_about(plan, incident)
            })
            .map_or(incident, |(candidate, _)| candidate),
        linked: incidents.iter().filter(|other| other.id != incident.id && reached(plan, other).is_some()).collect(),
        expires_at: plan.as_ref().and_then(|plan| plan.expires_at),
        needs_person: incident.advice == Some(Advice::Restart)
            && plan.as_ref().is_some_and(|plan| plan.selected.is_empty() && plan.next.is_none()),
        abandoned: plan.as_ref().map_or(0, |plan| {
            let failed = plan.left_out.iter().filter(|left_out| left_out.caller_went_on);
            plan.abandoned.iter().flatten().chain(failed).count()
        }),
        is_whole: plan.as_ref().is_some_and(|plan| plan.next.is_none()),
    });
    trees.collect()
}

/// The list of incidents is useful without its links, so a plan that fails is only reported.
async fn first_page(server: &Server, operation: &str, filter: &Filter, deadline: Instant) -> Option<Plan> {
    let request = page(server, operation, filter, &[("replay", Some("false"))]);
    match timeout_at(deadline, request).await.ok()? {
        Ok(plan) => Some(plan),
        // A client that may only view has no use for a plan.
        Err(failure) if failure.has_status(403) => None,
        Err(failure) => {
            server.warn(&format!("cannot tell which incidents belong together: {failure}"));
            None
        }
    }
}

impl Trees<'_> {
    /// `usual` gives the advice for an incident by itself.
    pub(super) fn advice(&self, usual: fn(&Incident) -> &'static str) -> &'static str {
        if self.needs_person {
            "a repair cannot tell what is safe, and has questions; to see them, run"
        } else {
            usual(self.repaired_by)
        }
    }

    /// Names the linked incidents, except those that are `shown` beside this one.
    pub(super) fn note_on_links(&self, shown: &[&Incident]) -> Option<String> {
        let others = self.linked.iter().filter(|other| shown.iter().all(|shown| shown.id != other.id));
        let names = Vec::from_iter(others.map(|other| format!("{}/{}", other.service, other.handler))).join(", ");
        (!names.is_empty()).then(|| format!("they have failed together with {names}, and one repair covers both"))
    }

    pub(super) fn command(&self, usual: fn(&Incident) -> String) -> String {
        let option = if self.needs_person { " --dry-run" } else { "" };
        usual(self.repaired_by) + option
    }

    pub(super) fn note_on_callers(&self) -> Option<String> {
        let at_least = if self.is_whole { "" } else { "at least " };
        (self.abandoned > 0).then(|| {
            format!(
                "for {at_least}{} of them, a caller has awaited the call and has ended or continued, and may have \
                 compensated; the command leaves those to you",
                self.abandoned
            )
        })
    }
}
