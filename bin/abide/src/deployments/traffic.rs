//! The deployments with their shares of new invocations. Start at [`Shares::load`].

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use abide_admin_types::traffic::{DeploymentTraffic, RampStatus, Release, ServiceTraffic, Traffic, TrafficState};
use abide_input::address;
use abide_terminal::{json_lines, note, table};
use reqwest::Method;
use serde_json::json;

use super::needs::{self, Needs};
use crate::failure::Failure;
use crate::format::{ago, ahead};
use crate::json::{WithJson, items, with_short_times};
use crate::server::Server;

/// The list counts the services of a deployment that have the same share, if there are more than this.
const NAMED_SERVICES_MAX: usize = 4;

pub(super) struct Shares(WithJson<Traffic>);

impl Shares {
    pub(super) async fn load(server: &Server) -> Result<Self, Failure> {
        server.persistently(Method::GET, "/api/v1/traffic", None).await.map(Self)
    }

    pub(super) fn all(&self) -> &[DeploymentTraffic] {
        &self.0.body.deployments
    }

    /// The pause before the next load. It grows with the list, which has megabytes with thousands of deployments.
    pub(super) fn poll_interval(&self) -> Duration {
        let services: usize = self.all().iter().map(|deployment| deployment.services.len()).sum();
        Duration::from_millis(500 + services as u64 / 10)
    }

    /// The deployment with an id or an address.
    pub(super) fn find(&self, name: &str) -> Result<&DeploymentTraffic, Failure> {
        let url = address::url(name).map_or_else(|_| name.to_owned(), |url| url.to_string());
        let is_named = |deployment: &&DeploymentTraffic| {
            deployment.id == name.trim() || deployment.address == name || address::is_same(&deployment.address, &url)
        };
        let found: Vec<_> = self.all().iter().filter(is_named).collect();
        only(&found, &format!("deployment '{name}'"))
    }

    /// The deployment that a rollback of a deployment, of a service, or without a name is about.
    pub(super) fn to_roll_back(&self, name: Option<&str>) -> Result<&DeploymentTraffic, Failure> {
        let has = |share: &DeploymentTraffic, name: &str| share.services.iter().any(|service| service.name == name);
        if let Some(name) = name.filter(|name| !self.all().iter().any(|share| has(share, name))) {
            return self.find(name);
        }
        let has_earlier = |service: &ServiceTraffic| {
            self.all().iter().any(|share| share.state == TrafficState::Previous && has(share, &service.name))
        };
        let wanted = self.all().iter().filter(|share| name.is_none_or(|name| has(share, name)));
        let mut found: Vec<_> = wanted.clone().filter(|deployment| deployment.ramp.is_some()).collect();
        if found.is_empty() {
            let is_current =
                |service: &&ServiceTraffic| service.percent > 0 && name.is_none_or(|name| name == service.name);
            found.extend(wanted.filter(|share| {
                share.services.iter().filter(is_current).any(|service| name.is_some() || has_earlier(service))
            }));
        }
        only(&found, "a deployment that can be rolled back")
    }

    /// The ids of the other deployments that get the new invocations of a deployment's services, except for candidates.
    pub(super) fn successors_of(&self, id: &str) -> Vec<&str> {
        let own = self.all().iter().filter(|deployment| deployment.id == id);
        let own: Vec<_> = own.flat_map(|deployment| &deployment.services).map(|service| &service.name).collect();
        let serves = |service: &ServiceTraffic| service.percent > 0 && own.contains(&&service.name);
        let others = self.all().iter().filter(|other| other.id != id && other.ramp.is_none());
        let successors = others.filter(|other| other.services.iter().any(serves));
        successors.map(|successor| successor.id.as_str()).collect()
    }

    /// Why the last ramp of a deployment has rolled back.
    pub(super) fn reason_of(&self, id: &str) -> Option<&str> {
        self.last_releases().remove(id)?.reason.as_deref()
    }

    /// The last release of each deployment.
    fn last_releases(&self) -> HashMap<&str, &Release> {
        self.0.body.releases.iter().map(|release| (release.deployment.as_str(), release)).collect()
    }

    /// The list of deployments. With `needs`, it also says what needs each one.
    pub(super) fn show(&self, needs: Option<&Needs>, json: bool) -> String {
        let releases = self.last_releases();
        // What the last ramp of a deployment had seen when it promoted or rolled back.
        let evidence_of = |id: &str| releases.get(id)?.evidence.as_deref();
        if json {
            let lines = items(&self.0.json, "deployments").into_iter().zip(self.all());
            return json_lines(lines.map(|(mut line, share)| {
                line["evidence"] = evidence_of(&share.id).into();
                if let Some(needs) = needs {
                    line["needed_by"] = json!(needs.get(&share.id));
                }
                with_short_times(line, &["/created_at", "/ramp/next_at"])
            }));
        }
        if self.all().is_empty() {
            note!(
                "there are no deployments yet, or your token covers none; \
                 register one with `abide services register URL`"
            );
            return String::new();
        }
        let rows = self.all().iter().map(|share| {
            let mut row = vec![
                share.id.clone(),
                share.address.clone(),
                share.state.as_str().to_owned(),
                ago(share.created_at.0),
                percentages(&share.services),
            ];
            row.extend(needs.map(|needs| needs.get(&share.id).map_or_else(|| "unknown".to_owned(), needs::describe)));
            row
        });
        let mut header = vec!["ID", "ADDRESS", "STATE", "AGE", "NEW INVOCATIONS"];
        header.extend(needs.map(|_| "NEEDED BY"));
        let mut text = table(&header, rows);
        for DeploymentTraffic { id, ramp, state, .. } in self.all() {
            let reason = releases.get(id.as_str()).and_then(|release| release.reason.as_deref());
            match (ramp, reason) {
                (Some(ramp), _) => text += &format!("\n{id}: {}\n", progress(ramp)),
                (None, Some(reason)) => text += &format!("\n{id} was rolled back: {reason}\n"),
                (None, None) => {
                    if let Some(evidence) = evidence_of(id).filter(|_| *state == TrafficState::Current) {
                        text += &format!("\n{id} was promoted by its ramp: {evidence}\n");
                    }
                }
            }
        }
        text
    }
}

/// The shares of a deployment's services, the highest first, such as `Audit 100%, 29 services 0%`.
fn percentages(services: &[ServiceTraffic]) -> String {
    let mut by_percent = BTreeMap::<_, Vec<_>>::new();
    for service in services {
        by_percent.entry(service.percent).or_default().push(&service.name);
    }
    let mut parts = Vec::new();
    for (percent, names) in by_percent.into_iter().rev() {
        if names.len() > NAMED_SERVICES_MAX {
            parts.push(format!("{} services {percent}%", names.len()));
        } else {
            parts.extend(names.iter().map(|name| format!("{name} {percent}%")));
        }
    }
    parts.join(", ")
}

fn only<'a>(found: &[&'a DeploymentTraffic], what: &str) -> Result<&'a DeploymentTraffic, Failure> {
    match found {
        [only] => Ok(only),
        [] => Err(Failure::NotFound {
            what: what.to_owned(),
            hint: "run `abide deployments` to see all deployments".to_owned(),
        }),
        _ => {
            let named: Vec<_> =
                found.iter().map(|deployment| format!("{} ({})", deployment.id, deployment.address)).collect();
            Err(Failure::Usage {
                message: "several deployments match".to_owned(),
                hint: format!("name one by its id: {}", named.join(", ")),
            })
        }
    }
}

/// The stage of a ramp, its counts, and what happens next.
pub(super) fn progress(ramp: &RampStatus) -> String {
    let candidate = &ramp.candidate;
    let current = &ramp.current;
    let mut text = format!(
        "ramp at {}%; failing: {} of {}, against {} of {}",
        ramp.percent, candidate.failing, candidate.attempted, current.failing, current.attempted
    );
    text += &format!("; succeeded: {}, against {}", candidate.succeeded, current.succeeded);
    text += &format!("; unfinished: {}, against {}", candidate.unfinished, current.unfinished);
    match (&ramp.held, ramp.next_at) {
        (Some(reason), _) => format!("{text}; waits, because {reason}"),
        (None, Some(at)) => format!("{text}; next stage: {}", ahead(at.0)),
        (None, None) => text + "; this is the last stage",
    }
}
