//! `abidectl partitions move`, `partitions leadership`, `partitions placement`, `logs reconfigure` and `logs seal`.

use abide_rpc::proto::cluster::{ClusterStatus, PartitionEntry};
use abide_rpc::proto::operations::change_rules::{Change, Unset};
use abide_rpc::proto::operations::{ChangeRules, GetRules, Reassign, Reassigned, Rule};
use abide_terminal::note;
use serde_json::{Value, json};

use crate::cli::{self, Cli};
use crate::client::Node;
use crate::confirm::{Answer, confirm, confirmed};
use crate::failure::Failure;
use crate::output::{json_lines, known_node, node_names, nodes, or_dash, table, unless_empty};
use crate::select::selects;

pub(crate) async fn leadership(asked: &Node, command: &cli::LeadershipCommand, cli: &Cli) -> Result<String, Failure> {
    use cli::LeadershipCommand as L;
    let (which, change) = match command {
        L::Show { which } => {
            let rows = rows(asked, &which.numbers()).await?;
            return Ok(show_leadership(&rows, cli.json));
        }
        L::Pin { which, node } => {
            let what = format!("{node} leads them whenever it can, regardless of its load.");
            confirm_for_all(asked, &which.numbers(), "will be pinned", what, cli).await?;
            (which, Change::Pin(node.clone()))
        }
        L::Unpin { which } => (which, Change::Unpin(Unset {})),
        L::Freeze { which, reason } => {
            let what = "Leaders move only after failures, not for balancing or new nodes.".to_owned();
            confirm_for_all(asked, &which.numbers(), "will keep their leaders", what, cli).await?;
            (which, Change::FreezeLeadership(reason.clone()))
        }
        L::Unfreeze { which } => (which, Change::UnfreezeLeadership(Unset {})),
    };
    let wanted = which.numbers();
    change_rules(asked, &wanted, change).await?;
    let rows = rows(asked, &wanted).await?;
    Ok(show_leadership(&rows, cli.json))
}

pub(crate) async fn placement(asked: &Node, command: &cli::Placement, cli: &Cli) -> Result<String, Failure> {
    use cli::Placement as P;
    let wanted = match command {
        P::Show { which } => which.numbers(),
        P::Set { which, replicas, freeze } => {
            let request = Reassign {
                partitions: which.numbers(),
                replicas: replicas.clone(),
                freeze: freeze.clone(),
                ..Reassign::default()
            };
            let plan = format!(
                "The replicas of {} move to {}. Old replicas are removed when the new ones have caught up.",
                named(&request.partitions),
                replicas.join(" ")
            );
            let request = confirm_reassignment(asked, request, plan, cli).await?;
            reassign(asked, request).await?;
            which.numbers()
        }
        P::Freeze { which, reason } => {
            let wanted = which.numbers();
            let what =
                "The cluster does not replace the replicas of lost nodes, and nodes cannot be drained.".to_owned();
            confirm_for_all(asked, &wanted, "will keep their replicas", what, cli).await?;
            change_rules(asked, &wanted, Change::FreezePlacement(reason.clone())).await?;
            wanted
        }
        P::Unfreeze { which } => {
            let wanted = which.numbers();
            change_rules(asked, &wanted, Change::UnfreezePlacement(Unset {})).await?;
            wanted
        }
    };
    let rows = rows(asked, &wanted).await?;
    Ok(show_placement(&rows, cli.json))
}

/// Transfers leadership to another replica.
pub(crate) async fn move_leader(asked: &Node, partitions: Vec<u32>, to: &str, cli: &Cli) -> Result<String, Failure> {
    let request = Reassign { partitions, leader: to.to_owned(), ..Reassign::default() };
    let done = reassign(asked, request).await?;
    Ok(show_reassigned(&done, cli.json))
}

/// Starts new segments of logs.
pub(crate) async fn reconfigure(asked: &Node, request: Reassign, cli: &Cli) -> Result<String, Failure> {
    let mut plan = format!("The open segments of {} will be closed, and new ones started", named(&request.partitions));
    if !request.replicas.is_empty() {
        plan.push_str(&format!(" on {}", request.replicas.join(" ")));
    }
    if !request.leader.is_empty() {
        plan.push_str(&format!(", led by {}", request.leader));
    }
    plan.push('.');
    let request = confirm_reassignment(asked, request, plan, cli).await?;
    let done = reassign(asked, request).await?;
    Ok(show_reassigned(&done, cli.json))
}

/// Shows `plan` with the warnings of the server, and asks for confirmation. Returns the confirmed request.
async fn confirm_reassignment(asked: &Node, request: Reassign, plan: String, cli: &Cli) -> Result<Reassign, Failure> {
    let warnings = asked.reply(asked.operations().plan_reassignment(request.clone()).await)?.lines;
    let lines = [vec![plan], warnings].concat();
    confirm(&lines, &Answer::Yes, cli.yes)?;
    Ok(Reassign { confirmed: confirmed(&lines, cli.yes), ..request })
}

fn named(partitions: &[u32]) -> String {
    match partitions {
        [] => "all partitions".to_owned(),
        [one] => format!("partition {one}"),
        many => {
            let many: Vec<String> = many.iter().map(u32::to_string).collect();
            format!("partitions {}", many.join(", "))
        }
    }
}

/// Asks for confirmation if a rule applies to all partitions, because its effects can appear much later.
async fn confirm_for_all(
    asked: &Node,
    wanted: &[u32],
    effect: &str,
    consequence: String,
    cli: &Cli,
) -> Result<(), Failure> {
    let count = asked.describe().await?.partitions_count;
    if count < 2 || !(0..count).all(|partition| wanted.contains(&partition)) {
        return Ok(());
    }
    let plan = [format!("All {count} partitions of the cluster {effect}."), consequence];
    confirm(&plan, &Answer::Yes, cli.yes)
}

async fn change_rules(asked: &Node, partitions: &[u32], change: Change) -> Result<(), Failure> {
    let request = ChangeRules { partitions: partitions.to_vec(), change: Some(change) };
    let answer = asked.reply(asked.operations().set_rules(request).await)?;
    if answer.changed.is_empty() {
        note!("already up to date");
    }
    Ok(())
}

async fn reassign(asked: &Node, request: Reassign) -> Result<Vec<Reassigned>, Failure> {
    let answer = asked.operations().reassign_partitions(request).await;
    Ok(asked.reply(answer)?.partitions)
}

/// A partition with its rule and the name of its leader.
struct Row {
    entry: PartitionEntry,
    rule: Rule,
    leader_name: Option<String>,
}

async fn rows(asked: &Node, wanted: &[u32]) -> Result<Vec<Row>, Failure> {
    let cluster = asked.describe().await?;
    let answer = asked.operations().rules(GetRules {}).await;
    let rules = asked.reply(answer)?.rules;
    if let Some(missing) = wanted.iter().find(|partition| **partition >= cluster.partitions_count) {
        return Err(Failure::NoPartition { partition: *missing, count: cluster.partitions_count });
    }
    Ok(combine(&cluster, &rules, wanted))
}

fn combine(cluster: &ClusterStatus, rules: &[Rule], wanted: &[u32]) -> Vec<Row> {
    let row = |entry: &PartitionEntry| {
        let rule = rules.iter().find(|rule| rule.partition == entry.partition);
        let leader = cluster.nodes.iter().find(|node| node.node == entry.leader);
        Row {
            entry: entry.clone(),
            rule: rule.cloned().unwrap_or_default(),
            leader_name: leader.map(|leader| leader.name.clone()),
        }
    };
    let entries = cluster.partitions.iter();
    entries.filter(|entry| selects(wanted, entry.partition)).map(row).collect()
}

fn show_leadership(rows: &[Row], json: bool) -> String {
    if json {
        return json_lines(rows.iter().map(|row| {
            json!({
                "partition": row.entry.partition,
                "leader": known_node(row.entry.leader),
                "leader_name": row.leader_name,
                "epoch": row.entry.epoch,
                "pinned": known_node(row.rule.pinned),
                "frozen": unless_empty(&row.rule.leadership_frozen),
            })
        }));
    }
    let header = ["PARTITION", "LEADER", "NAME", "EPOCH", "PINNED", "FROZEN"];
    table(
        &header,
        rows.iter().map(|row| {
            vec![
                row.entry.partition.to_string(),
                or_dash(known_node(row.entry.leader)),
                or_dash(row.leader_name.as_ref()),
                row.entry.epoch.to_string(),
                or_dash(known_node(row.rule.pinned)),
                or_dash(unless_empty(&row.rule.leadership_frozen)),
            ]
        }),
    )
}

fn show_placement(rows: &[Row], json: bool) -> String {
    if json {
        return json_lines(rows.iter().map(|row| {
            json!({
                "partition": row.entry.partition,
                "replicas": node_names(&row.entry.replicas),
                "next": node_names(&row.entry.next),
                "write_quorum": row.entry.write_quorum,
                "frozen": unless_empty(&row.rule.placement_frozen),
            })
        }));
    }
    let header = ["PARTITION", "REPLICAS", "NEXT", "QUORUM", "PLACEMENT"];
    table(
        &header,
        rows.iter().map(|row| {
            let placement = match unless_empty(&row.rule.placement_frozen) {
                Some(reason) => format!("frozen: {reason}"),
                None => "automatic".to_owned(),
            };
            vec![
                row.entry.partition.to_string(),
                nodes(&row.entry.replicas),
                nodes(&row.entry.next),
                row.entry.write_quorum.to_string(),
                placement,
            ]
        }),
    )
}

fn show_reassigned(done: &[Reassigned], json: bool) -> String {
    if json {
        return json_lines(done.iter().map(object));
    }
    let header = ["PARTITION", "EPOCH", "LEADER", "REPLICAS", "NEXT"];
    table(
        &header,
        done.iter().map(|row| {
            vec![
                row.partition.to_string(),
                row.epoch.to_string(),
                or_dash(known_node(row.leader)),
                nodes(&row.replicas),
                nodes(&row.next),
            ]
        }),
    )
}

fn object(row: &Reassigned) -> Value {
    json!({
        "partition": row.partition,
        "epoch": row.epoch,
        "leader": known_node(row.leader),
        "replicas": node_names(&row.replicas),
        "next": node_names(&row.next),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::samples;
    use expect_test::expect;

    fn rows() -> Vec<Row> {
        let rule =
            Rule { partition: 1, pinned: 2, leadership_frozen: String::new(), placement_frozen: "audit".to_owned() };
        combine(&samples::cluster(), &[rule], &[])
    }

    #[test]
    fn leadership_shows_pins_and_freezes() {
        expect![[r#"
            PARTITION  LEADER  NAME   EPOCH  PINNED  FROZEN
            0          N1      node1  7      -       -
            1          N3      node3  4      N2      -
        "#]]
        .assert_eq(&show_leadership(&rows(), false));
    }

    #[test]
    fn placement_shows_future_replicas_and_freezes() {
        expect![[r#"
            PARTITION  REPLICAS  NEXT  QUORUM  PLACEMENT
            0          N1 N2 N3  -     2       automatic
            1          N1 N2 N3  -     2       frozen: audit
        "#]]
        .assert_eq(&show_placement(&rows(), false));
        expect![[r#"
            {"frozen":null,"next":[],"partition":0,"replicas":["N1","N2","N3"],"write_quorum":2}
            {"frozen":"audit","next":[],"partition":1,"replicas":["N1","N2","N3"],"write_quorum":2}
        "#]]
        .assert_eq(&show_placement(&rows(), true));
    }

    #[test]
    fn only_selected_partitions_are_shown() {
        let rows = combine(&samples::cluster(), &[], &[1]);
        assert_eq!(rows.len(), 1);
    }
}
