//! The deployments with their shares of new invocations. Start at [`Shares::load`].

use abide_admin_types::traffic::{DeploymentTraffic, RampStatus, Release, ServiceTraffic, Traffic, TrafficState};
use abide_input::address;
use abide_terminal::{json_lines, note, table};
use reqwest::Method;

use crate::failure::Failure;
use crate::format::{ago, ahead};
use crate::json::{WithJson, items, with_short_times};
use crate::server::Server;

pub(super) struct Shares(WithJson<Traffic>);

impl Shares {
    pub(super) async fn load(server: &Server) -> Result<Self, Failure> {
        let traffic = server.persistently(Method::GET, "/api/v1/traffic", None).await;
        traffic.map(Self).map_err(|failure| failure.advise(404, "upgrade the server"))
    }

    fn all(&self) -> &[DeploymentTraffic] {
        &self.0.body.deployments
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
        self.last_release_of(id)?.reason.as_deref()
    }

    /// What the last ramp of a deployment had seen when it promoted or rolled back.
    fn evidence_of(&self, id: &str) -> Option<&str> {
        self.last_release_of(id)?.evidence.as_deref()
    }

    fn last_release_of(&self, id: &str) -> Option<&Release> {
        self.0.body.releases.iter().rfind(|release| release.deployment == id)
    }

    pub(super) fn show(&self, json: bool) -> String {
        if json {
            let lines = items(&self.0.json, "deployments").into_iter().zip(self.all());
            return json_lines(lines.map(|(mut line, share)| {
                line["evidence"] = self.evidence_of(&share.id).into();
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
            let services = share.services.iter().map(|service| format!("{} {}%", service.name, service.percent));

            vec![
                share.id.clone(),
                share.address.clone(),
                share.state.as_str().to_owned(),
                ago(share.created_at.0),
                services.collect::<Vec<_>>().join(", "),
            ]
        });
        let mut text = table(&["ID", "ADDRESS", "STATE", "AGE", "NEW INVOCATIONS"], rows);
        for DeploymentTraffic { id, ramp, state, .. } in self.all() {
            match (ramp, self.reason_of(id)) {
                (Some(ramp), _) => text += &format!("\n{id}: {}\n", progress(ramp)),
                (None, Some(reason)) => text += &format!("\n{id} was rolled back: {reason}\n"),
                (None, None) => {
                    if let Some(evidence) = self.evidence_of(id).filter(|_| *state == TrafficState::Current) {
                        text += &format!("\n{id} was promoted by its ramp: {evidence}\n");
                    }
                }
            }
        }
        text
    }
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
    for (name, counts) in [
        ("succeeded", candidate.succeeded.zip(current.succeeded)),
        ("unfinished", candidate.unfinished.zip(current.unfinished)),
    ] {
        if let Some((own, other)) = counts {
            text += &format!("; {name}: {own}, against {other}");
        }
    }
    match (&ramp.held, ramp.next_at) {
        (Some(reason), _) => format!("{text}; held, because {reason}"),
        (None, Some(at)) => format!("{text}; next stage: {}", ahead(at.0)),
        (None, None) => text + "; this is the last stage",
    }
}
