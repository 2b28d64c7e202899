//! `abide deployments`: changes which deployments get new invocations, and removes them.
//!
//! Start at [`run`]. [`traffic`] has what the server says about them, and [`replays`] checks and moves invocations.
//! [`build`] checks code that is not deployed yet.

mod build;
pub(crate) mod names;
mod needs;
mod prune;
mod replays;
mod report;
mod traffic;

use std::time::{Duration, Instant};

use abide_admin_types::error::ErrorCode;
use abide_admin_types::traffic::{DeploymentTraffic, TrafficState};
use abide_terminal::{json_lines, note};
use reqwest::Method;
use serde_json::{Value, json};

use self::traffic::Shares;
use crate::cli::{Cli, Deployments, DeploymentsCommand as Command, Ramp};
use crate::failure::{Failure, confirm};
use crate::incidents::after_rollback;
use crate::server::{Server, parameters, route};

/// How often `ramp --wait` repeats why a ramp waits. The reason contains counts, which change all the time.
const HELD_INTERVAL: Duration = Duration::from_secs(10);

/// Runs `abide deployments`.
pub(crate) async fn run(server: &Server, options: &Deployments, cli: &Cli) -> Result<String, Failure> {
    let traffic = Shares::load(server);
    match options.command.as_ref().unwrap_or(&Command::List) {
        Command::List => {
            let traffic = traffic.await?;
            return Ok(traffic.show(Some(&needs::load(server).await), cli.json));
        }
        Command::Check(options) => {
            let traffic = &traffic.await?;
            return match &options.deployment {
                Some(name) => replays::check(server, traffic, traffic.find(name)?, options, cli).await,
                None => build::check(server, traffic, options, cli).await,
            };
        }
        Command::Move(options) => return replays::move_all(server, &traffic.await?, options, cli).await,
        Command::Remove { deployment, force } => {
            return remove(server, traffic.await?.find(deployment)?, *force, cli).await;
        }
        Command::Prune(options) => return prune::run(server, options, cli).await,
        Command::Promote { deployment } => {
            change(server, &traffic.await?.find(deployment)?.id, json!({"percent": 100})).await?
        }
        Command::Ramp(options) => ramp(server, &traffic.await?.find(&options.deployment)?.id, options, cli).await?,
        Command::Rollback { deployment } => {
            let traffic = traffic.await?;
            let id = &traffic.to_roll_back(deployment.as_deref())?.id;
            change(server, id, json!({"percent": 0})).await?;
            let traffic = Shares::load(server).await?;
            let successors = traffic.successors_of(id);
            let remaining = after_rollback(server, id, &successors, &cli.target).await;
            note!("rolled back {id}; {remaining}");
        }
    }
    Ok(Shares::load(server).await?.show(None, cli.json))
}

async fn change(server: &Server, id: &str, body: Value) -> Result<(), Failure> {
    let path = route(&["api", "v1", "deployments", id, "traffic"]);
    server.admin(Method::PUT, &path, Some(&body)).await.map(drop)
}

async fn ramp(server: &Server, id: &str, options: &Ramp, cli: &Cli) -> Result<(), Failure> {
    let body = json!({"steps": options.steps, "every": options.every, "min_invocations": options.min_invocations});
    change(server, id, body).await.map_err(|failure| {
        failure.advise(409, "run `abide deployments` to see the address and the state of each deployment")
    })?;
    if !options.wait {
        return Ok(());
    }
    let mut percent = 0;
    let mut held = None;
    let mut held_at = None::<Instant>;
    loop {
        let traffic = Shares::load(server).await?;
        let share = traffic.find(id)?;
        let Some(ramp) = &share.ramp else {
            if share.state == TrafficState::Current {
                break;
            }
            let reason = traffic.reason_of(id).unwrap_or("another release has ended the ramp");
            let successors = traffic.successors_of(id);
            let remaining = after_rollback(server, id, &successors, &cli.target).await;
            return Err(Failure::Negative {
                message: format!("the ramp has rolled back: {reason}"),
                hint: Some(format!("run `abide invocations list --on {id}` to see what ran there; {remaining}")),
            });
        };
        let is_news = ramp.held != held && held_at.is_none_or(|at| at.elapsed() >= HELD_INTERVAL);
        if ramp.percent != percent || is_news {
            note!("{}", traffic::progress(ramp));
            percent = ramp.percent;
            held = ramp.held.clone();
            held_at = is_news.then(Instant::now);
        }
        if ramp.next_at.is_none() {
            break;
        }
        tokio::time::sleep(traffic.poll_interval()).await;
    }
    Ok(())
}

async fn remove(server: &Server, share: &DeploymentTraffic, force: bool, cli: &Cli) -> Result<String, Failure> {
    let id = &share.id;
    let plan = format!("{} ({id}) will be removed, even if invocations need it", share.address);
    if force {
        confirm(&[plan], cli.yes)?;
    }
    let path = route(&["deployments", id]) + &parameters(&[("force", force.then_some("true"))]);
    server.admin(Method::DELETE, &path, None).await.map_err(|failure| {
        let lacks_handler = failure.has_code(ErrorCode::DeploymentHasHandler);
        let advice = if share.services.iter().any(|service| service.percent > 0) {
            "run `abide deployments` to see which deployments get new invocations".to_owned()
        } else if lacks_handler {
            "keep the deployment running for this work, or register a version that has the handler".to_owned()
        } else {
            format!(
                "run `abide invocations list --on {id} --status unfinished`, \
                 or `abide deployments move {id} --to DEPLOYMENT`"
            )
        };
        failure.advise(409, advice)
    })?;
    Ok(if cli.json { json_lines([json!({"id": id, "action": "remove"})]) } else { format!("{id} removed\n") })
}
