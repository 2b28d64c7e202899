//! `abide deployments`: changes which deployments get new invocations, and removes them.
//!
//! Start at [`run`]. [`traffic`] has what the server says about them, and [`replays`] checks and moves invocations.

mod replays;
mod traffic;

use std::time::Duration;

use abide_terminal::{Answer, confirm, json_lines, note};
use reqwest::Method;
use serde_json::{Value, json};

use self::traffic::{Share, Traffic};
use crate::cli::{Cli, Deployments, DeploymentsCommand as Command, Ramp};
use crate::failure::Failure;
use crate::server::{Server, parameters, route};

/// Runs `abide deployments`.
pub(crate) async fn run(
    server: &Server,
    options: &Deployments,
    cli: &Cli,
) -> Result<String, Failure> {
    let traffic = Traffic::load(server).await?;
    match options.command.as_ref().unwrap_or(&Command::List) {
        Command::List => return Ok(traffic.show(cli.json)),
        Command::Check(options) => {
            return replays::check(server, &traffic, options, cli.json).await;
        }
        Command::Move(options) => return replays::move_all(server, &traffic, options, cli).await,
        Command::Remove { deployment, force } => {
            return remove(server, traffic.find(deployment)?, *force, cli).await;
        }
        Command::Promote { deployment } => {
            change(
                server,
                &traffic.find(deployment)?.id,
                json!({"percent": 100}),
            )
            .await?
        }
        Command::Ramp(options) => {
            ramp(server, &traffic.find(&options.deployment)?.id, options).await?
        }
        Command::Rollback { deployment } => {
            let id = &traffic.to_roll_back(deployment.as_deref())?.id;
            change(server, id, json!({"percent": 0})).await?;
            note!(
                "rolled back {id}; run `abide deployments move {id} --to DEPLOYMENT` to move its unfinished invocations"
            );
        }
    }
    Ok(Traffic::load(server).await?.show(cli.json))
}

async fn change(server: &Server, id: &str, body: Value) -> Result<(), Failure> {
    let path = route(&["api", "v1", "deployments", id, "traffic"]);
    server
        .admin(Method::PUT, &path, Some(&body))
        .await
        .map(drop)
}

async fn ramp(server: &Server, id: &str, options: &Ramp) -> Result<(), Failure> {
    change(
        server,
        id,
        json!({"steps": options.steps, "every": options.every}),
    )
    .await?;
    if !options.wait {
        return Ok(());
    }
    let mut shown = None;
    loop {
        let traffic = Traffic::load(server).await?;
        let share = traffic.find(id)?;
        let Some(ramp) = &share.ramp else {
            if share.state == "current" {
                break;
            }
            let reason = traffic
                .reason_of(id)
                .unwrap_or("another release has ended it");
            return Err(Failure::Negative {
                message: format!("the ramp has rolled back: {reason}"),
                hint: Some(format!(
                    "run `abide invocations list --on {id}` to see what ran there"
                )),
            });
        };
        let state = Some((ramp.percent, ramp.held.clone()));
        if state != shown {
            note!("{ramp}");
            shown = state;
        }
        if ramp.next_at.is_none() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

async fn remove(server: &Server, share: &Share, force: bool, cli: &Cli) -> Result<String, Failure> {
    let id = &share.id;
    let plan = format!(
        "{} ({id}) will be removed, even if invocations need it",
        share.address
    );
    if force && !confirm(&[plan], &Answer::Yes, cli.yes) {
        return Err(Failure::NotConfirmed);
    }
    let path = route(&["deployments", id]) + &parameters(&[("force", force.then_some("true"))]);
    server.admin(Method::DELETE, &path, None).await.map_err(|failure| {
        failure.advise(409, || match share.services.iter().any(|it| 0 < it.percent) {
            true => "run `abide deployments` to see which deployments get new invocations".to_owned(),
            false => format!("run `abide invocations list --on {id} --status unfinished`, or `abide deployments move {id} --to DEPLOYMENT`"),
        })
    })?;
    Ok(match cli.json {
        true => json_lines([json!({"id": id, "action": "remove"})]),
        false => format!("{id} removed\n"),
    })
}
