//! `abide invocations restart`: runs completed invocations again, from the beginning or from a step.

use abide_admin_types::invocations::RestartAsNewInvocationResponse;
use abide_terminal::{json_lines, note};
use reqwest::Method;

use super::change::{Action, change_matches};
use super::details::Invocation;
use super::journal::{self, Step};
use super::names::{Purpose, resolve};
use crate::cli::{Cli, Restart};
use crate::deployments::names::chosen;
use crate::failure::Failure;
use crate::server::{Server, decode, parameters, route};

/// Starts the new invocation and returns its id. With conditions, it restarts all matches.
pub(super) async fn restart(server: &Server, options: &Restart, cli: &Cli) -> Result<String, Failure> {
    let deployment = chosen(server, options.deployment.deployment.as_deref()).await?;
    let Some(name) = &options.id else {
        let action = Action::Restart(deployment.as_deref());
        let done = change_matches(server, options.filter.clone(), action, cli).await?;
        if let Some(incident) = &options.filter.incident {
            note!(
                "failed invocations stay in their incident until their retention ends; run `abide invocations purge --incident {incident}` to delete them"
            );
        }
        return Ok(done);
    };
    let id = &resolve(server, name, Purpose::Change).await?;
    Invocation::load(server, id).await?;
    let from = match &options.from {
        Some(wanted) => {
            let steps = journal::load(server, id).await?.steps;
            Some(last_kept(id, &steps, wanted)?.to_string())
        }
        None => None,
    };
    let query = parameters(&[
        ("from", from.as_deref()),
        ("deployment", deployment.as_deref()),
        ("force", options.force.then_some("true")),
    ]);
    let path = route(&["invocations", id, "restart-as-new"]) + &query;
    let response = server.admin(Method::PATCH, &path, None).await;
    let response = response.map_err(|failure| {
        failure
            .advise(409, format!("run `abide invocations cancel {id}` first, or wait until it has ended"))
            .advise(410, "call the handler again with `abide call`")
            .advise(422, "start the workflow with another key")
    })?;
    let restarted: RestartAsNewInvocationResponse = decode(response).await?;
    Ok(if cli.json {
        json_lines(serde_json::to_value(&restarted))
    } else {
        format!("{}\n", restarted.new_invocation_id)
    })
}

/// The index of the last entry that the new invocation keeps, so that it repeats the wanted step.
fn last_kept(id: &str, steps: &[Step], wanted: &str) -> Result<u32, Failure> {
    let number = wanted.parse::<u32>().ok();
    let found: Vec<&Step> = steps.iter().filter(|step| step.name == wanted || Some(step.index) == number).collect();
    match found[..] {
        // The first entry is the input, which every invocation needs.
        [step] => Ok(step.index.saturating_sub(1)),
        [] => Err(Failure::NotFound {
            what: format!("step '{wanted}'"),
            hint: format!("run `abide invocations show {id}` to see the steps"),
        }),
        _ => {
            let numbers: Vec<String> = found.iter().map(|step| step.index.to_string()).collect();
            Err(Failure::Usage {
                message: format!("several steps have the name '{wanted}'"),
                hint: format!("use the number of one of them: {}", numbers.join(", ")),
            })
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::invocations::journal::Outcome;

    fn step(index: u32, name: &str) -> Step {
        Step {
            index,
            kind: "Run".to_owned(),
            name: name.to_owned(),
            begin: None,
            outcome: Outcome::Succeeded(None),
            completion: None,
            payload: None,
        }
    }

    #[test]
    fn a_step_is_selected_by_its_number_or_by_a_unique_name() {
        let steps = [step(0, ""), step(1, "a"), step(3, "b"), step(5, "b")];
        let kept = |wanted| last_kept("inv_1", &steps, wanted);
        assert_eq!(kept("a").unwrap(), 0);
        assert_eq!(kept("3").unwrap(), 2);
        assert_eq!(kept("0").unwrap(), 0);
        let unclear = kept("b").unwrap_err();
        assert!(unclear.hint().unwrap().contains("3, 5"));
        assert!(matches!(kept("c"), Err(Failure::NotFound { .. })));
    }
}
