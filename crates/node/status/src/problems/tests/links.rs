//! Problems name the errors of connections, and their advice follows from them.

use abide_rpc::proto::cluster::link_failure::Answer;
use abide_rpc::proto::cluster::{CertificateProblem, LinkFailure, Moves};
use expect_test::expect;

use super::*;

const REFUSED: &str = "cannot connect to n3:5122: Connection refused";
const MISDIRECTED: &str = "the `advertised-address` n1:5122 leads to N1, not N3";

/// Makes `id` dead for the answering node, which has seen `error`.
fn lose(cluster: &mut ClusterStatus, id: u32, answer: Answer, error: &str) {
    kill(cluster, id);
    status(cluster, 1).link_failures.push(failure(id, answer, error));
}

fn failure(node: u32, answer: Answer, error: &str) -> LinkFailure {
    LinkFailure { node, answer: answer.into(), error: error.to_owned(), has_inbound: false }
}

pub(super) fn page(cluster: &ClusterStatus) -> String {
    let lines = |problem: Problem| format!("{} [{}]\n    {}\n", problem.message, problem.code, problem.advice);
    problems(cluster).into_iter().map(lines).collect()
}

#[test]
fn a_closed_port_is_named_and_allows_a_removal() {
    let mut cluster = healthy();
    lose(&mut cluster, 3, Answer::None, REFUSED);
    let dead = &problems(&cluster)[0];
    assert_eq!(dead.message, format!("N3 (n3) is dead: {REFUSED}"));
    assert!(dead.advice.contains("abidectl nodes remove N3 --force"), "{dead:?}");
}

#[test]
fn another_node_at_the_address_names_the_option() {
    let mut cluster = healthy();
    lose(&mut cluster, 3, Answer::OtherNode, MISDIRECTED);
    expect![[r#"
        N3 (n3) does not answer: the `advertised-address` n1:5122 leads to N1, not N3 [node-dead]
            set `advertised-address` of N3 to an address at which the other nodes reach it, restart it, and confirm its move; if its disk is lost, see docs/operate/recovery.md
        2 of 3 voting metadata servers are reachable: after one more failure, metadata cannot change and leaders cannot fail over [metadata-at-risk]
            repair the connections to N3 as their own problems advise
        no spare replica, one more failure stops writes: partitions 0, 1 [partitions-at-risk]
            repair the connections to N3 as their own problems advise
    "#]]
    .assert_eq(&page(&cluster));
}

#[test]
fn no_problem_advises_to_start_or_remove_a_node_that_shows_a_process() {
    let signs =
        [(Answer::OtherNode, false), (Answer::TlsError, false), (Answer::Declined, false), (Answer::None, true)];
    for (answer, has_inbound) in signs {
        for lost in [&[3][..], &[2, 3]] {
            let mut cluster = healthy();
            cluster.nodes[2].state = "draining".to_owned();
            cluster.moves = Some(Moves { stranded: vec![0], ..Moves::default() });
            for id in lost {
                kill(&mut cluster, *id);
                let seen = LinkFailure { has_inbound, ..failure(*id, answer, "the error") };
                status(&mut cluster, 1).link_failures.push(seen);
            }
            assert!(found(&cluster).contains(&"warning node-dead: N3".to_owned()));
            let page = page(&cluster);
            assert!(page.contains("N3 (n3) does not answer: the error"), "{page}");
            for wrong in ["remove", "is dead", "again", "dead nodes"] {
                assert!(!page.contains(wrong), "{wrong}: {page}");
            }
        }
    }
}

#[test]
fn a_lost_quorum_tells_stopped_nodes_from_running_ones() {
    let mut cluster = healthy();
    lose(&mut cluster, 2, Answer::TlsError, "invalid peer certificate");
    lose(&mut cluster, 3, Answer::None, REFUSED);
    let lost = problems(&cluster).into_iter().find(|problem| problem.code == "metadata-quorum-lost").unwrap();
    assert_eq!(
        lost.advice,
        "repair the connections to N2 as their own problems advise; for N3: start N3 again; \
         if their disks are lost for good, run `abidectl recover`"
    );
    assert_eq!(lost.values["answering"], "N2");
}

#[test]
fn a_broken_link_names_the_error_of_either_end() {
    let mut cluster = healthy();
    cluster.broken_links.push(BrokenLink { one: 3, other: 2 });
    status(&mut cluster, 3).link_failures.push(failure(2, Answer::None, "timed out"));
    assert!(page(&cluster).contains("N3 cannot reach N2: timed out [link-broken]\n    check firewalls"));
    status(&mut cluster, 2).link_failures.push(failure(3, Answer::OtherNode, MISDIRECTED));
    expect![[r#"
        the link between N3 (n3) and N2 (n2) is broken in at least one direction: N2 cannot reach N3: the `advertised-address` n1:5122 leads to N1, not N3 [link-broken]
            set `advertised-address` of N3 to an address at which the other nodes reach it, restart it, and confirm its move
    "#]]
    .assert_eq(&page(&cluster));
}

#[test]
fn an_invalid_certificate_is_a_warning_that_says_whether_it_is_in_use() {
    let mut cluster = healthy();
    for (id, is_in_use) in [(1, false), (2, true)] {
        let reason = "it has expired".to_owned();
        status(&mut cluster, id).certificate_problem = Some(CertificateProblem { reason, is_in_use });
    }
    assert_eq!(found(&cluster), ["warning certificate-invalid: N1", "warning certificate-invalid: N2"]);
    let expected = [
        "N1 (n1) keeps its former certificate until it restarts: it has expired",
        "N2 (n2) uses an invalid certificate, so that new connections fail: it has expired",
    ];
    assert_eq!(messages(&cluster), expected);
}
