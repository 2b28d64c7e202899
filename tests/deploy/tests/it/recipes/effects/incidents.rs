//! Fails each step of each recipe, follows the advice of `abide`, answers its questions truthfully, and counts the effects.
//!
//! A run without faults finds the steps. A step that runs only after a failure, such as a refund, is then failed
//! together with the step that has led to it.

use std::collections::{BTreeSet, VecDeque};

use regex::Regex;

use super::catalog::{RECIPES, Recipe, WITHOUT_EFFECTS};
use super::shop::{Fault, Shop};
use crate::recipes::{PYTHON, TYPESCRIPT};

/// The first fault leaves an effect, so the compensations that it finds have something to undo.
const FAULTS: [Fault; 3] = [Fault::FailsAfterEffect, Fault::Refused, Fault::Unanswered];
/// Each of two faults can cause an incident, and so can each of two parallel calls.
const ROUNDS_MAX: usize = 4;

#[tokio::test]
async fn in_typescript_the_advice_finishes_the_work_once() {
    fail_each_step(Shop::start(&TYPESCRIPT).await, RECIPES).await;
}

#[tokio::test]
async fn in_python_the_advice_finishes_the_work_once() {
    fail_each_step(Shop::start(&PYTHON).await, RECIPES).await;
}

pub(super) async fn fail_each_step(mut shop: Shop, recipes: &[Recipe]) {
    let mut untested = shop.column("name", "sys_service where public").await;
    untested.retain(|service| !WITHOUT_EFFECTS.contains(&service.as_str()));
    let mut problems = Vec::new();
    for recipe in recipes {
        let mut known = BTreeSet::new();
        let mut cases = VecDeque::from([Vec::new()]);
        while let Some(faults) = cases.pop_front() {
            let name = format!("{} with {faults:?}", recipe.target);
            println!("--- {name}");
            if let Err(problem) = run_case(&mut shop, recipe, &faults).await {
                println!("wrong: {problem} after {:?}", shop.lines());
                problems.push(format!("{name}: {problem}"));
            }
            for step in shop.steps() {
                if known.insert(step.clone()) {
                    cases.extend(FAULTS.map(|fault| [faults.clone(), vec![(step.clone(), fault)]].concat()));
                }
            }
        }
        assert!(!known.is_empty(), "{} has no steps", recipe.target);
        let reached = shop.column("target_service_name", "sys_invocation").await;
        untested.retain(|service| !reached.contains(service));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(untested.is_empty(), "add {untested:?} to the catalog");
}

async fn run_case(shop: &mut Shop, recipe: &Recipe, faults: &[(String, Fault)]) -> Result<(), String> {
    shop.next_case().await;
    shop.set_faults(faults);
    let id = shop.send(recipe).await;
    if recipe.has_deadline {
        shop.until_none(&format!("id = '{id}' and status <> 'completed'")).await;
    }
    shop.settle().await;
    shop.until(|| faults.iter().all(|(step, _)| shop.steps().contains(step))).await;
    shop.set_faults(&[]);
    let commands = resolve_incidents(shop, recipe).await?;

    let effects = shop.effects(recipe).await;
    let is_dismissed = commands.iter().any(|command| command.contains(" dismiss "));
    if is_dismissed && recipe.may_be_dismissed && effects.is_empty() {
        return Ok(());
    }
    let fallback = recipe.fallback.filter(|_| !faults.is_empty());
    let mut right = [recipe.effects].into_iter().chain(fallback);
    if right.any(|expected| shop.are_equal(&effects, expected)) {
        Ok(())
    } else {
        Err(format!("the effects are {effects:?}"))
    }
}

/// Returns the commands that were advised.
async fn resolve_incidents(shop: &mut Shop, recipe: &Recipe) -> Result<Vec<String>, String> {
    let mut commands = Vec::new();
    for _ in 0..=ROUNDS_MAX {
        let has_ended = shop.settle().await;
        let command = follow_advice(shop, recipe).await;
        if has_ended && command.is_none() {
            return Ok(commands);
        }
        commands.extend(command);
    }
    Err("the advice does not end the incident".to_owned())
}

/// Runs the first command of `abide incidents`, and answers the question that its plan prints, if there is one. Returns
/// the last command, or `None` without an incident.
pub(super) async fn follow_advice(shop: &Shop, recipe: &Recipe) -> Option<String> {
    let incidents = shop.run("abide incidents").await;
    if incidents.trim().is_empty() {
        return None;
    }
    println!("$ abide incidents\n{incidents}");
    let mut command = first_command(&incidents).unwrap().to_owned();
    let plan = confirm(shop, &command).await;
    let labels = true_answers(shop, recipe, &plan).await;
    let answer = labels.into_iter().find_map(|label| plan.find(label).and_then(|at| first_command(&plan[at..])));
    if let Some(answer) = answer {
        answer.clone_into(&mut command);
        confirm(shop, &command).await;
    }
    Some(command)
}

/// The beginnings of the answers that the ledger allows, the best first.
async fn true_answers(shop: &Shop, recipe: &Recipe, plan: &str) -> Vec<&'static str> {
    let has_stopped_halfway = plan.contains("only finishes what followed");
    let is_undone = !has_stopped_halfway && shop.effects(recipe).await.is_empty();
    match (plan.contains("Has that undone"), is_undone) {
        (true, true) => vec!["  yes to both, start"],
        (true, false) => vec!["  no, continue", "  no, restart"],
        (false, _) if recipe.may_be_dismissed => vec!["  no, dismiss", "  no, cancel"],
        (false, _) => vec!["  yes, continue", "  yes, restart", "  no, dismiss"],
    }
}

fn first_command(text: &str) -> Option<&str> {
    let command = Regex::new(r"abide invocations (restart|resume|dismiss|cancel|kill)( [A-Za-z0-9_,-]+)+").unwrap();
    command.find(text).map(|found| found.as_str())
}

/// Ignores the exit code, because a plan that leaves an invocation out still prints its advice.
async fn confirm(shop: &Shop, command: &str) -> String {
    let printed = shop.run(&format!("{command} --yes 2>&1 || true")).await;
    println!("$ {command}\n{printed}");
    printed
}
