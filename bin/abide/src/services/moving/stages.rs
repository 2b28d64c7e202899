//! Records in Abide how far the move of each service has come, and keeps the service paused there until the end.
//!
//! The record is the description of a disabled rule. One request thus ends the move and the pause of the whole group.

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::group::{Service, Stage};
use crate::failure::Failure;
use crate::server::{Server, quote, retry};

const RECORDED: [Stage; 5] = [
    Stage::Begun,
    Stage::Closed { was_public: true },
    Stage::Closed { was_public: false },
    Stage::Committed,
    Stage::Moved,
];

impl Stage {
    const fn description(self) -> &'static str {
        match self {
            Self::NotBegun => "",
            Self::Begun => "moving from Restate, which still serves it",
            Self::Closed { was_public: true } => "moving from Restate, where it was public",
            Self::Closed { was_public: false } => "moving from Restate, where it was private",
            Self::Committed => "moving its delayed calls from Restate",
            Self::Moved => "moved from Restate",
        }
    }
}

/// No handler has this name.
fn pattern_of(service: &str) -> String {
    format!("service:{service}/move-from-restate")
}

pub(super) async fn read(abide: &Server, service: &str) -> Result<Stage, Failure> {
    #[derive(Deserialize)]
    struct Rule {
        description: Option<String>,
    }
    let query = format!("select description from sys_rules where pattern = {}", quote(&pattern_of(service)));
    let description = retry(|| abide.rows::<Rule>(&query)).await?.pop().and_then(|rule| rule.description);
    let stage = RECORDED.into_iter().find(|stage| Some(stage.description()) == description.as_deref());
    Ok(stage.unwrap_or(Stage::NotBegun))
}

/// Records the next stage for each service that has not reached it.
pub(super) async fn advance(
    abide: &Server,
    group: &mut [Service],
    next: impl Fn(&Service) -> Stage,
) -> Result<(), Failure> {
    for service in group.iter_mut() {
        let next = next(service);
        let is_closed_again = matches!((service.stage, next), (Stage::Closed { .. }, Stage::Closed { .. }));
        if !is_closed_again {
            service.stage = service.stage.max(next);
        }
    }
    write(abide, group).await
}

/// Records that the source serves again.
pub(super) async fn go_back(abide: &Server, group: &mut [Service]) -> Result<(), Failure> {
    if group.iter().all(|service| service.stage.is_open()) {
        return Ok(());
    }
    for service in group.iter_mut() {
        service.stage = Stage::Begun;
    }
    write(abide, group).await
}

async fn write(abide: &Server, group: &[Service]) -> Result<(), Failure> {
    let rules = group.iter().flat_map(|Service { name, stage, .. }| {
        // The server deletes a rule without any limit.
        let record =
            json!({ "pattern": pattern_of(name), "concurrency": 1, "disabled": true, "description": stage.description() });
        let pause = json!({ "pattern": format!("service:{name}"), "paused": *stage != Stage::Moved });
        [record, pause]
    });
    let rules = Value::from_iter(rules);
    retry(|| abide.admin(Method::PATCH, "/limits/rules?force=true", Some(&rules))).await.map(drop)
}
