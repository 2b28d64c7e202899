//! `abidectl status`: the health of the cluster, its problems and their fixes.

use std::time::Duration;

use abide_input::duration;
use abide_rpc::NodeLiveness;
use abide_rpc::proto::cluster::{ClusterStatus, Moves, Problem, Tolerance};
use serde_json::{Value, json};

use crate::cli::Sort;
use crate::client::load_certificates;
use crate::commands::{nodes, partitions};
use crate::failure::Failure;
use crate::output::{count, json_lines, known_node, or_dash, size};

/// The page. A failure if the cluster has problems other than notices.
pub(crate) fn show(cluster: &ClusterStatus, extra: bool, json: bool) -> Result<String, Failure> {
    let text = if json { json_lines(objects(cluster, extra)) } else { page(cluster, extra) };
    if is_healthy(cluster) { Ok(text) } else { Err(Failure::Problems { text }) }
}

/// Adds a problem if the certificate of this operator will expire soon. No node has that certificate.
pub(crate) async fn check_own_certificate(
    folder: &std::path::Path,
    cluster: &mut ClusterStatus,
) -> Result<(), Failure> {
    let lifetime = load_certificates(folder).await?.lifetimes().certificate;
    let now = jiff::Timestamp::now().as_millisecond().unsigned_abs();
    if let Some(ending) = lifetime.filter(|lifetime| lifetime.is_ending(now)) {
        let file = folder.join("operator.pem");
        let until = crate::output::time(ending.until);
        let problem = Problem {
            severity: "notice".to_owned(),
            code: "certificate-expires".to_owned(),
            subjects: vec!["operator".to_owned()],
            message: format!("your certificate {} is valid only until {until}", file.display()),
            advice: "renew it as docs/operate/security.md describes".to_owned(),
            ..Problem::default()
        };
        cluster.problems.insert(cluster.problems.partition_point(|problem| problem.severity != "notice"), problem);
    }
    Ok(())
}

fn is_healthy(cluster: &ClusterStatus) -> bool {
    cluster.problems.iter().all(|problem| problem.severity == "notice")
}

struct Summary {
    total: usize,
    active: usize,
    alive: usize,
    leader: Option<String>,
}

fn summary(cluster: &ClusterStatus) -> Summary {
    let alive = |node: &&abide_rpc::proto::cluster::NodeEntry| node.liveness() == NodeLiveness::Alive;
    Summary {
        total: cluster.partitions_count as usize,
        active: partitions::active(cluster),
        alive: cluster.nodes.iter().filter(alive).count(),
        leader: known_node(cluster.metadata_leader),
    }
}

/// The health of the cluster in one word.
fn verdict(cluster: &ClusterStatus) -> &'static str {
    let has = |severity: &str| {
        let mut problems = cluster.problems.iter();
        problems.any(|problem| problem.severity == severity)
    };
    match () {
        () if has("critical") => "critical",
        () if has("warning") => "degraded",
        () => "healthy",
    }
}

fn objects(cluster: &ClusterStatus, extra: bool) -> Vec<Value> {
    let Summary { total, active, alive, leader } = summary(cluster);
    let problems = cluster.problems.iter().map(problem_object);
    let mut object = json!({
        "status": verdict(cluster),
        "cluster_name": cluster.cluster_name,
        "fingerprint": format!("{:016x}", cluster.fingerprint),
        "nodes": cluster.nodes.len(),
        "nodes_alive": alive,
        "partitions": total,
        "partitions_active": active,
        "metadata_leader": leader,
        "metadata_version": cluster.metadata_version,
        "problems": problems.collect::<Vec<_>>(),
    });
    if let Some(age) = cluster.last_backup_age_ms {
        object["last_backup_age_ms"] = age.into();
    }
    if let Some(Tolerance { nodes, zones, .. }) = cluster.tolerance {
        object["tolerance"] = json!({ "nodes": nodes, "zones": zones });
    }
    if let Some(moves) = &cluster.moves {
        object["moves"] = json!({
            "replicas_copying": moves.replicas_copying,
            "replicas_waiting": moves.replicas_waiting,
            "leaders_waiting": moves.leaders_waiting,
            "copied_bytes": moves.copied_bytes,
        });
    }
    if extra {
        object["node_list"] = nodes::objects(cluster).into();
        object["partition_list"] = partitions::objects(cluster).into();
    }
    vec![object]
}

fn problem_object(problem: &Problem) -> Value {
    json!({
        "severity": problem.severity,
        "code": problem.code,
        "subjects": problem.subjects,
        "message": problem.message,
        "advice": problem.advice,
    })
}

fn page(cluster: &ClusterStatus, extra: bool) -> String {
    let Summary { total, active, alive, leader } = summary(cluster);
    let verdict = match verdict(cluster) {
        "healthy" => "is healthy",
        "degraded" => "is degraded",
        _ => "is in a critical state",
    };
    let mut text = format!(
        "cluster {} {verdict}\n{alive} of {} nodes alive, {active} of {total} partitions active, metadata leader {}\n",
        cluster.cluster_name,
        cluster.nodes.len(),
        or_dash(leader),
    );
    text.extend(cluster.tolerance.map(tolerance));
    text.extend(cluster.moves.as_ref().and_then(progress));
    if let Some(age) = cluster.last_backup_age_ms {
        let age = duration::format(Duration::from_secs(age / 1000));
        text.push_str(&format!("last backup {age} ago\n"));
    }
    text.push('\n');
    for Problem { severity, code, message, advice, .. } in &cluster.problems {
        text.push_str(&format!("{severity}: {message} [{code}]\n    {advice}\n"));
    }
    if !cluster.problems.is_empty() {
        text.push('\n');
    }
    text.push_str(&nodes::list(cluster, false, false));
    if extra {
        text.push('\n');
        text.push_str(&partitions::list(cluster, Sort::Partition, false));
        text.push('\n');
        text.push_str(&partitions::replicas(cluster, Sort::Partition, false));
    }
    text
}

/// The line that says how many nodes and zones can fail now.
fn tolerance(Tolerance { serves, nodes, zones }: Tolerance) -> String {
    let (nodes, zones) = match (nodes as usize, zones.map(|zones| zones as usize)) {
        _ if !serves => return "a part of the cluster has stopped, and another failure can stop more\n".to_owned(),
        (0, _) => return "if a node fails now, calls can stop until it is back\n".to_owned(),
        (nodes, zones) => (count(nodes, "node"), zones),
    };
    match zones {
        None => format!("{nodes} can fail now; the zones are unknown\n"),
        Some(0) => format!("{nodes} can fail now, but no zone\n"),
        Some(zones) => format!("{nodes} or {} can fail now\n", count(zones, "zone")),
    }
}

/// The line about growing and shrinking, unless the cluster is balanced.
fn progress(moves: &Moves) -> Option<String> {
    let mut parts = Vec::new();
    if moves.replicas_copying > 0 {
        let replicas = count(moves.replicas_copying as usize, "replica");
        let copied = size(moves.copied_bytes);
        parts.push(format!("copying {replicas} ({copied} so far)"));
    }
    let waiting = [(moves.replicas_waiting, "replica"), (moves.leaders_waiting, "leader")];
    let waiting = waiting.into_iter().filter(|(number, _)| *number > 0);
    let waiting = Vec::from_iter(waiting.map(|(number, noun)| count(number as usize, noun)));
    if !waiting.is_empty() {
        parts.push(format!("about {} left to move", waiting.join(" and ")));
    }
    (!parts.is_empty()).then(|| format!("balancing: {}\n", parts.join(", ")))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::commands::samples;
    use expect_test::expect;

    fn judged() -> ClusterStatus {
        let problem = |severity: &str, code: &str, message: &str, advice: &str| Problem {
            severity: severity.to_owned(),
            code: code.to_owned(),
            subjects: vec!["N3".to_owned()],
            message: message.to_owned(),
            advice: advice.to_owned(),
            ..Problem::default()
        };
        ClusterStatus {
            problems: vec![
                problem("critical", "partitions-without-leader", "partition 1 has no leader", "look"),
                problem("warning", "node-dead", "N3 (node3) is dead", "start it again"),
            ],
            ..samples::cluster()
        }
    }

    fn text(result: Result<String, Failure>) -> String {
        match result {
            Ok(text) | Err(Failure::Problems { text }) => text,
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn status_shows_problems_and_fixes() {
        let shown = show(&judged(), false, false);
        assert!(shown.is_err(), "the exit code shows that it is not healthy");
        expect![[r#"
            cluster local is in a critical state
            2 of 3 nodes alive, 1 of 2 partitions active, metadata leader N1

            critical: partition 1 has no leader [partitions-without-leader]
                look
            warning: N3 (node3) is dead [node-dead]
                start it again

            NODE  NAME   GEN  LIVENESS  UPTIME   METADATA  LEADS  FOLLOWS  ADDRESS         ROLES
            N1    node1  2    alive     17m 37s  leader    1      0        127.0.0.1:9090  worker log-server
            N2    node2  1    alive     4s       follower  0      1        127.0.0.1:9091  worker log-server
            N3    node3  5    dead      -        -         -      -        127.0.0.1:9092  worker log-server
        "#]]
        .assert_eq(&text(shown));
    }

    #[test]
    fn notices_do_not_affect_health() {
        let mut cluster = judged();
        cluster.problems.clear();
        assert!(text(show(&cluster, false, false)).starts_with("cluster local is healthy\n"));
        cluster.problems = judged().problems;
        cluster.problems.truncate(1);
        cluster.problems[0].severity = "notice".to_owned();
        assert!(show(&cluster, false, false).is_ok());
    }

    #[test]
    fn moves_are_shown_until_the_cluster_is_balanced() {
        let shown = |replicas_copying, replicas_waiting, leaders_waiting, json| {
            let moves = Some(Moves {
                replicas_copying,
                replicas_waiting,
                leaders_waiting,
                copied_bytes: 512,
                ..Moves::default()
            });
            text(show(&ClusterStatus { moves, ..judged() }, false, json))
        };
        let lines = [(8, 40, 15), (1, 0, 0), (0, 0, 1), (0, 0, 0)].map(|(copying, waiting, leaders)| {
            let page = shown(copying, waiting, leaders, false);
            format!("{:?}\n", page.lines().nth(2).unwrap())
        });
        expect![[r#"
            "balancing: copying 8 replicas (512 B so far), about 40 replicas and 15 leaders left to move"
            "balancing: copying 1 replica (512 B so far)"
            "balancing: about 1 leader left to move"
            ""
        "#]]
        .assert_eq(&lines.concat());
        let object: Value = serde_json::from_str(&shown(8, 40, 15, true)).unwrap();
        assert_eq!(object["moves"]["replicas_waiting"], 40);
    }

    #[test]
    fn one_line_says_how_many_nodes_and_zones_can_fail() {
        let shown = |nodes, zones, json| {
            let tolerance = Some(Tolerance { serves: true, nodes, zones });
            text(show(&ClusterStatus { tolerance, ..judged() }, false, json))
        };
        let lines = [(0, None), (1, None), (2, Some(0)), (2, Some(1))]
            .map(|(nodes, zones)| format!("{}\n", shown(nodes, zones, false).lines().nth(2).unwrap()));
        expect![[r#"
            if a node fails now, calls can stop until it is back
            1 node can fail now; the zones are unknown
            2 nodes can fail now, but no zone
            2 nodes or 1 zone can fail now
        "#]]
        .assert_eq(&lines.concat());
        let stopped = text(show(&ClusterStatus { tolerance: Some(Tolerance::default()), ..judged() }, false, false));
        assert!(stopped.contains("a part of the cluster has stopped"), "{stopped}");
        assert!(shown(1, None, true).contains(r#""tolerance":{"nodes":1,"zones":null}"#));
    }

    #[test]
    fn status_for_programs_is_one_object() {
        expect![[r#"
            {"cluster_name":"local","fingerprint":"00000000000000ab","metadata_leader":"N1","metadata_version":40,"nodes":3,"nodes_alive":2,"partitions":2,"partitions_active":1,"problems":[{"advice":"look","code":"partitions-without-leader","message":"partition 1 has no leader","severity":"critical","subjects":["N3"]},{"advice":"start it again","code":"node-dead","message":"N3 (node3) is dead","severity":"warning","subjects":["N3"]}],"status":"critical"}
        "#]]
        .assert_eq(&text(show(&judged(), false, true)));
        let extra: Value = serde_json::from_str(&text(show(&judged(), true, true))).unwrap();
        assert_eq!(extra["node_list"][2]["liveness"], "dead");
        assert_eq!(extra["partition_list"][0]["leader"], "N1");
    }
}
