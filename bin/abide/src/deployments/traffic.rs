//! The deployments with their shares of new invocations. Start at [`Traffic::load`].

use std::fmt;

use abide_input::address;
use abide_terminal::{json_lines, note, since, table, until};
use jiff::Timestamp;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::failure::Failure;
use crate::server::Server;

#[derive(Deserialize)]
pub(super) struct Traffic {
    deployments: Vec<Share>,
    releases: Vec<Release>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Share {
    pub(super) id: String,
    pub(super) address: String,
    created_at: Timestamp,
    pub(super) state: String,
    pub(super) services: Vec<Service>,
    pub(super) ramp: Option<Ramp>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Service {
    pub(super) name: String,
    revision: u32,
    pub(super) percent: u8,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Ramp {
    pub(super) percent: u8,
    pub(super) next_at: Option<Timestamp>,
    pub(super) held: Option<String>,
    candidate: Tally,
    current: Tally,
    /// For `--json`.
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Serialize, Deserialize)]
struct Tally {
    attempted: u64,
    failing: u64,
    /// Older servers lack these.
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Deserialize)]
struct Release {
    deployment: String,
    reason: Option<String>,
    evidence: Option<String>,
}

impl Traffic {
    pub(super) async fn load(server: &Server) -> Result<Self, Failure> {
        let traffic = server
            .persistently(Method::GET, "/api/v1/traffic", None)
            .await;
        traffic.map_err(|failure| failure.advise(404, || "upgrade the server".to_owned()))
    }

    /// The deployment with an id or an address.
    pub(super) fn find(&self, name: &str) -> Result<&Share, Failure> {
        let url = address::url(name).map_or_else(|_| name.to_owned(), |url| url.to_string());
        let is_named = |it: &&Share| {
            it.id == name.trim() || it.address == name || address::is_same(&it.address, &url)
        };
        let found: Vec<_> = self.deployments.iter().filter(is_named).collect();
        only(&found, &format!("deployment '{name}'"))
    }

    /// The deployment that a rollback of a deployment, of a service, or without a name is about.
    pub(super) fn to_roll_back(&self, name: Option<&str>) -> Result<&Share, Failure> {
        let has = |share: &Share, name: &str| share.services.iter().any(|it| it.name == name);
        if let Some(name) = name.filter(|name| !self.deployments.iter().any(|it| has(it, name))) {
            return self.find(name);
        }
        let has_earlier = |service: &Service| {
            (self.deployments.iter()).any(|it| it.state == "previous" && has(it, &service.name))
        };
        let wanted = self
            .deployments
            .iter()
            .filter(|it| name.is_none_or(|name| has(it, name)));
        let mut found: Vec<_> = wanted.clone().filter(|it| it.ramp.is_some()).collect();
        if found.is_empty() {
            let is_current = |service: &&Service| {
                0 < service.percent && name.is_none_or(|name| name == service.name)
            };
            found.extend(wanted.filter(|it| {
                it.services
                    .iter()
                    .filter(is_current)
                    .any(|it| name.is_some() || has_earlier(it))
            }));
        }
        only(&found, "a deployment that can be rolled back")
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
        self.releases.iter().rfind(|it| it.deployment == id)
    }

    pub(super) fn show(&self, json: bool) -> String {
        if json {
            return json_lines(self.deployments.iter().map(|share| {
                let mut line = json!(share);
                line["evidence"] = self.evidence_of(&share.id).into();
                line
            }));
        }
        if self.deployments.is_empty() {
            note!("there are no deployments yet; register one with `abide services register URL`");
            return String::new();
        }
        let rows = self.deployments.iter().map(|share| {
            let services = share
                .services
                .iter()
                .map(|it| format!("{} {}%", it.name, it.percent));
            let age = Timestamp::now()
                .duration_since(share.created_at)
                .as_millis();
            vec![
                share.id.clone(),
                share.address.clone(),
                share.state.clone(),
                since(age.try_into().unwrap_or(0)),
                services.collect::<Vec<_>>().join(", "),
            ]
        });
        let mut text = table(&["ID", "ADDRESS", "STATE", "AGE", "NEW INVOCATIONS"], rows);
        for Share {
            id, ramp, state, ..
        } in &self.deployments
        {
            match (ramp, self.reason_of(id)) {
                (Some(ramp), _) => text += &format!("\n{id}: {ramp}\n"),
                (None, Some(reason)) => text += &format!("\n{id} was rolled back: {reason}\n"),
                (None, None) => {
                    if let Some(evidence) = self.evidence_of(id).filter(|_| state == "current") {
                        text += &format!("\n{id} was promoted by its ramp: {evidence}\n");
                    }
                }
            }
        }
        text
    }
}

fn only<'a>(found: &[&'a Share], what: &str) -> Result<&'a Share, Failure> {
    match found {
        [only] => Ok(only),
        [] => Err(Failure::NotFound {
            what: what.to_owned(),
            hint: "run `abide deployments` to see all deployments".to_owned(),
        }),
        _ => {
            let named: Vec<_> = found
                .iter()
                .map(|it| format!("{} ({})", it.id, it.address))
                .collect();
            Err(Failure::Usage {
                message: "several deployments match".to_owned(),
                hint: format!("name one by its id: {}", named.join(", ")),
            })
        }
    }
}

impl fmt::Display for Ramp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            candidate, current, ..
        } = self;
        write!(
            f,
            "ramp at {}%; failing: {} of {}, against {} of {}",
            self.percent,
            candidate.failing,
            candidate.attempted,
            current.failing,
            current.attempted
        )?;
        for name in ["succeeded", "unfinished"] {
            if let (Some(own), Some(other)) = (candidate.other.get(name), current.other.get(name)) {
                write!(f, "; {name}: {own}, against {other}")?;
            }
        }
        match (&self.held, self.next_at) {
            (Some(reason), _) => write!(f, "; held, because {reason}"),
            (None, Some(at)) => {
                let left = at.duration_since(Timestamp::now()).as_millis();
                write!(f, "; next stage: {}", until(left.try_into().unwrap_or(0)))
            }
            (None, None) => write!(f, "; this is the last stage"),
        }
    }
}
