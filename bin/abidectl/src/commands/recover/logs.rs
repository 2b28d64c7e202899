//! `abidectl recover logs`: shows what remains of logs, and continues them from their best copies.

use std::fmt::Write as _;
use std::time::Duration;

use abide_rpc::proto::recovery::log_voter::State;
use abide_rpc::proto::recovery::{LogSurvey, LogVoter, RecoverLog};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::confirmation::{confirm_loss, word};
use super::{cluster, partitions};
use crate::client::Node;
use crate::failure::Failure;
use crate::output::{self, json_lines, node, or_dash, table, unless_empty};

/// Maximum time to wait for a recovery.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Time between two progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Recovers logs from their remaining replicas.
pub(crate) async fn run(asked: &Node, selected: &[u32], json: bool) -> Result<String, Failure> {
    let survey = asked.survey_logs(selected).await?;
    let stuck: Vec<&LogSurvey> = survey.iter().filter(|log| log.stuck).collect();
    let shown = if selected.is_empty() { stuck.clone() } else { survey.iter().collect() };
    output::print(&logs_survey(&shown, json))?;
    if stuck.is_empty() {
        return Err(Failure::NothingToRecover { what: "all logs have enough available replicas".to_owned() });
    }
    if let Some(log) = stuck.iter().find(|log| !log.obstacle.is_empty()) {
        let what = format!("log {}: {}", log.partition, log.obstacle);
        return Err(Failure::RecoveryPending { what, hint: "run `abidectl recover`, which can wait and ask" });
    }
    let plan = [logs_plan(&stuck), cluster::advice_to_restore(asked).await].concat();
    confirm_loss(&plan, word(stuck.iter().map(|log| log.partition)))?;
    let mut ordered = Vec::new();
    for log in stuck {
        ordered.push((log.partition, order(asked, log).await?));
    }
    wait_for_logs(asked, &ordered).await?;
    // Nodes of earlier versions cannot search.
    if survey.iter().any(|log| log.plan.is_some()) {
        cluster::note_lost_calls(asked).await;
    }
    if json {
        return Ok(json_lines(
            ordered.iter().map(|(partition, epoch)| json!({ "partition": partition, "epoch": epoch })),
        ));
    }
    let mut text = String::new();
    for (partition, epoch) in ordered {
        // Writing to a string does not fail.
        let _ = writeln!(text, "recovered log {partition} in epoch {epoch}");
    }
    Ok(text)
}

/// Starts the recovery of one log. Unrelated changes of the partition table can make the request fail. It is repeated
/// as long as the recovery loses only the records that the user has confirmed.
async fn order(asked: &Node, log: &LogSurvey) -> Result<u64, Failure> {
    let deadline = Instant::now() + TIMEOUT;
    let mut version = log.version;
    loop {
        let request = RecoverLog { partition: log.partition, version, kept: log.kept };
        let failure = match asked.recover_log(request).await {
            Ok(epoch) => return Ok(epoch),
            Err(failure) => failure,
        };
        let now = asked.survey_logs(&[log.partition]).await?;
        let same = now.iter().find(|now| now.stuck && now.kept == log.kept && now.epoch == log.epoch);
        match same {
            Some(same) if Instant::now() < deadline => version = same.version,
            _ => return Err(failure),
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn wait_for_logs(asked: &Node, ordered: &[(u32, u64)]) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let survey = asked.survey_logs(&[]).await.unwrap_or_default();
        let done = |(partition, epoch): &(u32, u64)| {
            survey.iter().any(|log| log.partition == *partition && *epoch <= log.epoch)
        };
        let waiting: Vec<String> =
            ordered.iter().filter(|order| !done(order)).map(|(partition, _)| partition.to_string()).collect();
        if waiting.is_empty() {
            return Ok(());
        }
        if deadline < Instant::now() {
            let what = format!("logs without a leader: {}", waiting.join(" "));
            return Err(Failure::RecoveryPending { what, hint: "run `abidectl recover` to see what they wait for" });
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn logs_survey(logs: &[&LogSurvey], json: bool) -> String {
    if json {
        return json_lines(logs.iter().map(|log| log_object(log)));
    }
    let header = ["LOG", "EPOCH", "BASE", "NEEDED", "REPLICAS", "STORES", "KEPT", "KNOWN", "STATE"];
    table(&header, logs.iter().map(|log| log_row(log)))
}

fn log_row(log: &LogSurvey) -> Vec<String> {
    let voters: Vec<String> = log.voters.iter().map(voter).collect();
    let stores: Vec<String> =
        log.stores.iter().map(|store| format!("{}:{}", node(store.node), store.applied)).collect();
    let state = match (log.stuck, log.ordered) {
        (false, _) => "quorum",
        (true, false) => "no quorum",
        (true, true) => "recovering",
    };
    vec![
        log.partition.to_string(),
        log.epoch.to_string(),
        log.base.to_string(),
        format!("{}/{}", log.needed, log.voters.len()),
        voters.join(" "),
        or_dash((!stores.is_empty()).then(|| stores.join(" "))),
        format!("<{}", log.kept),
        format!("<{}", log.known),
        state.to_owned(),
    ]
}

/// A replica with its tail, such as `N3:184`, or with the reason why it is not available.
fn voter(voter: &LogVoter) -> String {
    let state = match voter.state() {
        State::Present => voter.tail.to_string(),
        State::OtherDisk => "other-disk".to_owned(),
        State::Unreachable => "unreachable".to_owned(),
    };
    format!("{}:{state}", node(voter.node))
}

fn log_object(log: &LogSurvey) -> Value {
    let voters: Vec<Value> = log
        .voters
        .iter()
        .map(|voter| {
            json!({
                "node": node(voter.node),
                "storage": format!("{:016x}", voter.storage),
                "state": match voter.state() {
                    State::Present => "present",
                    State::OtherDisk => "other-disk",
                    State::Unreachable => "unreachable",
                },
                "tail": voter.tail,
                "committed": voter.committed,
                "unreachable": unless_empty(&voter.unreachable),
            })
        })
        .collect();
    let stores: Vec<Value> = log
        .stores
        .iter()
        .map(|store| json!({ "node": node(store.node), "applied": store.applied, "state": store.state }))
        .collect();
    json!({
        "partition": log.partition,
        "version": log.version,
        "epoch": log.epoch,
        "base": log.base,
        "needed": log.needed,
        "voters": voters,
        "stores": stores,
        "stuck": log.stuck,
        "kept": log.kept,
        "known": log.known,
        "restarts_from_store": log.restarts_from_store,
        "ordered": log.ordered,
        "obstacle": unless_empty(&log.obstacle),
    })
}

fn logs_plan(stuck: &[&LogSurvey]) -> Vec<String> {
    let mut plan = Vec::new();
    for log in stuck {
        let present = log.voters.iter().filter(|voter| voter.state() == State::Present);
        let there = present.count();
        let voters = log.voters.len();
        let mut line = format!(
            "log {}: {there} of {voters} replicas are available, {} are required. Records below {} are kept. ",
            log.partition, log.needed, log.kept
        );
        // Writing to a string does not fail.
        let _ = if log.plan.as_ref().is_some_and(|planned| planned.is_lossless) {
            write!(line, "No record is lost.")
        } else if log.kept < log.known {
            write!(line, "Records {} to {} and all later ones are lost.", log.kept, log.known - 1)
        } else {
            write!(line, "Later records are lost, if the lost replicas had any.")
        };
        if let Some(planned) = &log.plan {
            let _ = write!(line, " It {}.", partitions::source(&[planned]));
        } else if log.restarts_from_store {
            line.push_str(
                " The log restarts from the most recent partition store, because no log server has all records that \
                 this store has applied.",
            );
        }
        plan.push(line);
    }
    plan.push(
        "Lost records can include calls, results and steps that were acknowledged. If the disk of a missing replica \
         still exists, start its node instead: nothing is lost then."
            .to_owned(),
    );
    plan
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::recovery::PartitionStore;
    use expect_test::expect;

    use super::*;

    fn log() -> LogSurvey {
        let voter =
            |node, state, tail| LogVoter { node, storage: 7, state, tail, committed: tail, unreachable: String::new() };
        LogSurvey {
            partition: 5,
            version: 12,
            epoch: 7,
            base: 150,
            voters: vec![
                voter(1, State::Unreachable as i32, 0),
                voter(2, State::OtherDisk as i32, 0),
                voter(3, State::Present as i32, 184),
            ],
            needed: 2,
            stores: vec![PartitionStore { node: 3, applied: 180, state: "active".into() }],
            stuck: true,
            kept: 184,
            known: 184,
            restarts_from_store: false,
            ordered: false,
            obstacle: String::new(),
            plan: None,
        }
    }

    #[test]
    fn every_log_has_a_row() {
        expect![[r#"
            LOG  EPOCH  BASE  NEEDED  REPLICAS                             STORES  KEPT  KNOWN  STATE
            5    7      150   2/3     N1:unreachable N2:other-disk N3:184  N3:180  <184  <184   no quorum
        "#]]
        .assert_eq(&logs_survey(&[&log()], false));
        expect![[r#"
            log 5: 1 of 3 replicas are available, 2 are required. Records below 184 are kept. Later records are lost, if the lost replicas had any.
            Lost records can include calls, results and steps that were acknowledged. If the disk of a missing replica still exists, start its node instead: nothing is lost then."#]].assert_eq(&logs_plan(&[&log()]).join("\n"));
        let behind = LogSurvey { kept: 190, known: 200, restarts_from_store: true, ..log() };
        expect![[r#"
            log 5: 1 of 3 replicas are available, 2 are required. Records below 190 are kept. Records 190 to 199 and all later ones are lost. The log restarts from the most recent partition store, because no log server has all records that this store has applied.
            Lost records can include calls, results and steps that were acknowledged. If the disk of a missing replica still exists, start its node instead: nothing is lost then."#]].assert_eq(&logs_plan(&[&behind]).join("\n"));
        expect![[r#"
            {"base":150,"epoch":7,"kept":184,"known":184,"needed":2,"obstacle":null,"ordered":false,"partition":5,"restarts_from_store":false,"stores":[{"applied":180,"node":"N3","state":"active"}],"stuck":true,"version":12,"voters":[{"committed":0,"node":"N1","state":"unreachable","storage":"0000000000000007","tail":0,"unreachable":null},{"committed":0,"node":"N2","state":"other-disk","storage":"0000000000000007","tail":0,"unreachable":null},{"committed":184,"node":"N3","state":"present","storage":"0000000000000007","tail":184,"unreachable":null}]}
        "#]].assert_eq(&logs_survey(&[&log()], true));
    }
}
