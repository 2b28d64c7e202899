//! One node with all recipes, on which cases run one after the other. Start at [`Shop::start`].
//!
//! `faults.mts` and `faults.py` wrap each step of the real recipes. They read its [`Fault`] from `faults.json`, print
//! `step NAME` when it begins, and `lost NAME` when they discard its result. A name ends with a number, so `render 2` is
//! the second step `render` of an invocation. The providers print their effects to the same file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use abide_test_deploy::{Postgres, Session, differs};
use serde_json::{Value, json};
use tokio::process::Child;

use super::catalog::Recipe;
use crate::recipes::{Language, spawn_after, start_node};
use crate::repository::root;

/// Ends a wait that hangs. Generous, because tests share few cores.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// Each compensation, with the effect that it undoes.
const OPPOSITES: [(&str, &str); 3] = [("refund", "charge"), ("release", "reserve"), ("recall", "ship")];
/// Leaves out the tasks for tomorrow.
const UNFINISHED: &str =
    "status <> 'completed' and (status <> 'scheduled' or scheduled_start_at < now() + interval '1 hour')";
/// A service with its own retry policy takes minutes to pause, so a long back-off counts too.
const STUCK: &str = "status = 'paused' or next_retry_at > now() + interval '1500 milliseconds'";

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// The step has its effect, and then throws a terminal error.
    FailsAfterEffect,
    /// The step throws a terminal error without an effect.
    Refused,
    /// Each attempt of the step has its effect, and then throws an error that is retried.
    Unanswered,
    /// The step has its effect, and returns when the fault is removed.
    Held,
}

pub(super) struct Shop {
    _service: Child,
    pub(super) session: Session,
    postgres: Option<Postgres>,
    case: usize,
    /// The number of lines that the service has printed in earlier cases.
    earlier_lines: usize,
    /// The requests for approvals and signatures that have got their answers.
    answered: BTreeSet<String>,
}

impl Shop {
    pub(super) async fn start(language: &Language) -> Shop {
        let mut session = Session::new(&root()).unwrap();
        let postgres = Postgres::start().await.unwrap();
        session.environment.extend(postgres.variables());
        let mut shop = Shop::serve(session, language.enter, language.serve_with_faults).await;
        shop.postgres = Some(postgres);
        shop.run("psql --set ON_ERROR_STOP=1 --file examples/recipes/schema.sql").await;
        shop.run("abide streams enable Agent").await;
        shop
    }

    /// Starts a node, and the recipes that `command` serves after the commands in `enter`.
    pub(super) async fn serve(mut session: Session, enter: &str, command: &str) -> Shop {
        let settings = [
            // A call that is on its way to another partition would be missing from the unfinished invocations.
            ("ABIDE_DEFAULT_NUM_PARTITIONS", "1"),
            ("ABIDE_DEFAULT_RETRY_POLICY__INITIAL_INTERVAL", "10ms"),
            ("ABIDE_DEFAULT_RETRY_POLICY__MAX_ATTEMPTS", "6"),
            ("RESTATE_LOGGING", "ERROR"),
            ("WORD_MS", "0"),
        ];
        session.environment.extend(settings.map(|(name, value)| (name, value.to_owned())));
        let serve = format!(r#"{command} >"$TMPDIR/service.log" 2>"$TMPDIR/errors.log""#);
        let service = spawn_after(&session, enter, &serve);
        start_node(&session).await;
        let shop =
            Shop { _service: service, session, postgres: None, case: 0, earlier_lines: 0, answered: BTreeSet::new() };
        shop.set_faults(&[]);
        shop
    }

    /// Forgets the invocations and the effects of the last case.
    pub(super) async fn next_case(&mut self) {
        let batch = json!({ "invocation_ids": self.column("id", "sys_invocation").await });
        for operation in ["kill", "purge"] {
            let url = format!("$ABIDE_ADMIN_URL/internal/invocations_batch_operations/{operation}");
            assert_eq!(self.post(&url, &batch).await, "200");
        }
        self.case += 1;
        self.earlier_lines += self.lines().len();
    }

    pub(super) fn set_faults(&self, faults: &[(String, Fault)]) {
        let faults: BTreeMap<_, _> = faults.iter().map(|(step, fault)| (step, format!("{fault:?}"))).collect();
        let draft = self.session.folder().join("faults.draft");
        fs::write(&draft, json!(faults).to_string()).unwrap();
        fs::rename(&draft, draft.with_extension("json")).unwrap();
    }

    /// Sends the request of a recipe, and returns the ID of its invocation.
    pub(super) async fn send(&self, recipe: &Recipe) -> String {
        let Recipe { target, input, .. } = recipe;
        let input = if input.is_empty() { String::new() } else { format!("'{input}'") };
        let key = if target.ends_with("/run") { "" } else { "--idempotency-key CASE" };
        self.run(&format!("abide call {target} {input} {key} --send")).await.trim().to_owned()
    }

    /// Grants all approvals and signatures until the work has ended or is stuck. Returns whether it has ended.
    pub(super) async fn settle(&mut self) -> bool {
        let began = Instant::now();
        loop {
            for request in self.requests() {
                if self.answered.insert(request.clone()) {
                    self.answer(&request).await;
                }
            }
            let state = format!("case when {STUCK} then 'stuck' else status end");
            let states = self.column(&state, &format!("sys_invocation where {UNFINISHED}")).await;
            if states.iter().any(|state| state == "stuck") {
                return false;
            }
            if states.is_empty() {
                return true;
            }
            self.wait(began).await;
        }
    }

    /// The requests for approvals and signatures.
    pub(super) fn requests(&self) -> Vec<String> {
        let mut lines = self.lines();
        lines.retain(|line| line.starts_with("sign ") || line.starts_with("mail please approve "));
        lines
    }

    /// Grants one of the [`Shop::requests`], and returns the HTTP status.
    pub(super) async fn answer(&self, request: &str) -> String {
        let (_, code) = request.rsplit_once(' ').unwrap();
        if request.starts_with("sign ") {
            self.post(&format!("$ABIDE_INGRESS_URL/restate/awakeables/{code}/resolve"), &json!("Ada")).await
        } else {
            self.post("$ABIDE_INGRESS_URL/Order/CASE/decide", &json!({ "code": code, "approved": true })).await
        }
    }

    /// The steps that have begun.
    pub(super) fn steps(&self) -> BTreeSet<String> {
        self.lines().iter().filter_map(|line| line.strip_prefix("step ")).map(str::to_owned).collect()
    }

    /// The effects that are not undone, in alphabetical order.
    pub(super) async fn effects(&self, recipe: &Recipe) -> Vec<String> {
        let mut effects = Vec::<String>::new();
        for line in self.lines() {
            let (verb, subject) = line.split_once(' ').unwrap();
            if let Some((_, undone)) = OPPOSITES.iter().find(|(compensation, _)| *compensation == verb) {
                let position = effects.iter().position(|effect| *effect == format!("{undone} {subject}"));
                effects.remove(position.unwrap());
            } else if line.starts_with("lost render ") {
                // Rendering has no idempotency key, so each lost result costs one more execution.
                effects.pop();
            } else if !["step", "lost", "begin", "look"].contains(&verb) {
                effects.push(line);
            }
        }
        if let Some(probe) = recipe.probe {
            effects.extend(self.run(probe).await.lines().map(str::to_owned));
        }
        effects.sort();
        effects
    }

    pub(super) fn are_equal(&self, effects: &[String], expected: &[&str]) -> bool {
        let expected: Vec<_> = expected.iter().map(|effect| self.with_case(effect)).collect();
        effects.len() == expected.len() && differs(&expected, &effects.join("\n")).is_none()
    }

    /// What the service has printed in this case.
    pub(super) fn lines(&self) -> Vec<String> {
        let text = fs::read_to_string(self.session.folder().join("service.log")).unwrap();
        let complete = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        complete.skip(self.earlier_lines).map(str::to_owned).collect()
    }

    pub(super) async fn until(&self, condition: impl Fn() -> bool) {
        let began = Instant::now();
        while !condition() {
            self.wait(began).await;
        }
    }

    /// Waits until no invocation meets an SQL condition.
    pub(super) async fn until_none(&self, condition: &str) {
        let began = Instant::now();
        while !self.column("id", &format!("sys_invocation where {condition}")).await.is_empty() {
            self.wait(began).await;
        }
    }

    async fn wait(&self, began: Instant) {
        assert!(began.elapsed() < WAIT_MAX, "the case hangs after {:#?}", self.lines());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    /// Selects one column of text with SQL.
    pub(super) async fn column(&self, expression: &str, from: &str) -> Vec<String> {
        let printed = self.run(&format!(r#"abide sql --json "select {expression} as found from {from}""#)).await;
        let rows = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        rows.map(|row| row["found"].as_str().unwrap().to_owned()).collect()
    }

    async fn post(&self, url: &str, body: &Value) -> String {
        let options = "--output /dev/null --write-out '%{http_code}' --header 'content-type: application/json'";
        self.run(&format!("curl {url} {options} --data '{body}'")).await
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(super) async fn run(&self, command: &str) -> String {
        let output = self.session.process("bash").args(["-c", &self.with_case(command)]).output().await.unwrap();
        assert!(output.status.success(), "{command}\n{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn with_case(&self, text: &str) -> String {
        text.replace("CASE", &format!("case-{}", self.case))
    }
}
