#![allow(clippy::unwrap_used, clippy::too_many_lines, reason = "tests")]

#[path = "takeover_recovery_tests.rs"]
mod recovery;

use std::fmt::Write as _;

use super::*;
use crate::chain::StorageId;
use crate::message::AppendOutcome;
use expect_test::{Expect, expect};

const LOG: PartitionId = PartitionId(7);

/// The storage of a node. A dash after the number means that its disk was wiped.
fn replica(word: &str) -> (NodeId, StorageId) {
    let node: u32 = word.trim_end_matches('-').parse().unwrap();
    let wiped = if word.ends_with('-') { 1000 } else { 0 };
    (NodeId(node), StorageId(u64::from(node) + wiped))
}

fn lsn(word: &str) -> Option<Lsn> {
    (word != "-").then(|| Lsn(word.parse().unwrap()))
}

/// `epoch base replica,replica?… [write quorum]`: a question mark marks a replica without a recorded storage.
fn segment(words: &[&str]) -> Segment {
    let member = |word: &str| {
        let (node, storage) = replica(word.trim_end_matches('?'));
        SegmentReplica { node, storage: (!word.ends_with('?')).then_some(storage) }
    };
    let members: Vec<SegmentReplica> = words[2].split(',').map(member).collect();
    let write_quorum = words.get(3).map_or(members.len() / 2 + 1, |word| word.parse().unwrap());
    let epoch = words[0].parse().unwrap();
    let base = words[1].parse().unwrap();
    Segment::open(Epoch(epoch), Lsn(base), members, write_quorum).unwrap()
}

fn nodes(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
    nodes.join(",")
}

fn show_chain(chain: &LogChain) -> String {
    let mut out = String::new();
    for segment in chain.segments() {
        let end = segment.end().map_or(String::new(), |end| end.to_string());
        let voters: Vec<String> = segment
            .members()
            .iter()
            .map(|member| {
                let known = member.storage.map_or("?", |storage| match storage.0 {
                    0..1000 => "",
                    _ => "-",
                });
                format!("{}{known}", member.node.0)
            })
            .collect();
        write!(out, " {}[{}..{end}]@{}", segment.epoch(), segment.base(), voters.join(",")).unwrap();
    }
    for mark in chain.recoveries() {
        write!(out, " recovered by {} at {}", mark.epoch, mark.at).unwrap();
    }
    out
}

fn show(takeover: &mut Takeover) -> String {
    match takeover.wants() {
        Wants::Fence { segment, nodes: silent } => format!("fence {segment} at {}", nodes(&silent)),
        Wants::Reload => "reload".to_owned(),
        Wants::Read { segment, from, end, sources, .. } => {
            format!("read {segment} [{from}..{end}) from {}", nodes(&sources))
        }
        Wants::Write => {
            let sequencer = takeover.sequencer().unwrap();
            let base = sequencer.base();
            let next = sequencer.next();
            assert_eq!(sequencer.committed(), base);
            format!("write [{base}..{next})")
        }
        Wants::Publish { expected, chain } => {
            format!("publish on {expected}:{}", show_chain(&chain))
        }
        Wants::Nothing => "nothing".to_owned(),
    }
}

fn check(script: &str, transcript: Expect) {
    transcript.assert_eq(&run(script));
}

/// Runs the lines of a transcript, and checks the next step after each line that has an arrow.
#[track_caller]
fn check_steps(transcript: &str) {
    let mut script = String::new();
    for line in transcript.lines().map(str::trim) {
        let command = line.split_once(" -> ").map_or(line, |(command, _)| command);
        writeln!(script, "{command}").unwrap();
        if command != line {
            assert_eq!(run(&script).lines().last(), Some(line), "after:\n{script}");
        }
    }
}

/// Runs a script and prints the next step of the takeover after each line.
fn run(script: &str) -> String {
    let mut out = String::new();
    let mut chain = LogChain::default();
    let mut takeover: Option<Takeover> = None;
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let outcome = match words[0] {
            "segment" => {
                chain = chain.extended(segment(&words[1..]));
                continue;
            }
            // recover <lost replicas> <floor> [gap]
            "recover" => {
                let order = crate::chain::RecoveryOrder {
                    segment: chain.epoch(),
                    lost: words[1].split(',').map(replica).collect(),
                    floor: lsn(words[2]).unwrap_or_default(),
                    has_gap: words.contains(&"gap"),
                };
                chain = chain.with_order(order).unwrap();
                continue;
            }
            // promote <replica>
            "promote" => {
                chain = chain.promoted(chain.epoch(), &[replica(words[1])]).unwrap();
                continue;
            }
            // take <epoch> <replicas> [write quorum]
            "take" => {
                let nodes: Vec<NodeId> = words[2].split(',').map(|word| replica(word).0).collect();
                let epoch = Epoch(words[1].parse().unwrap());
                let quorum = words.get(3).map_or(nodes.len() / 2 + 1, |word| word.parse().unwrap());
                let limits = SequencerLimits::default();
                let begun = Takeover::new(LOG, epoch, 1, chain.clone(), nodes, quorum, limits);
                begun.map(|begun| takeover = Some(begun))
            }
            word => {
                let found = takeover.as_mut().unwrap();
                match word {
                    // promised <replica> <tail> <committed> [trimmed <lsn>] [newest <epoch>]
                    "promised" => {
                        let (node, storage) = replica(words[1]);
                        let option = |name| {
                            let at = words.iter().position(|word| *word == name)?;
                            words[at + 1].parse().ok()
                        };
                        let outcome = FenceOutcome::Promised {
                            tail: lsn(words[2]),
                            committed: lsn(words[3]).unwrap_or_default(),
                            trimmed: Lsn(option("trimmed").unwrap_or(0)),
                            newest: Epoch(option("newest").unwrap_or(0)),
                        };
                        found.on_fenced(node, FenceReply { storage, outcome })
                    }
                    // refused <replica> <epoch>
                    "refused" => {
                        let (node, storage) = replica(words[1]);
                        let promised = Epoch(words[2].parse().unwrap());
                        let outcome = FenceOutcome::Refused { promised };
                        found.on_fenced(node, FenceReply { storage, outcome })
                    }
                    // records <epoch> <first> <count>
                    "records" => {
                        let number = |at: usize| words[at].parse::<u64>().unwrap();
                        let lsns = number(2)..number(2) + number(3);
                        let record = |lsn| Record::new(LOG, Epoch(number(1)), Lsn(lsn), "x".into());
                        found.on_records(lsns.map(record).collect())
                    }
                    "unreadable" => found.on_unreadable(),
                    "trimmed" => found.on_trimmed(lsn(words[1]).unwrap()),
                    // stored <replica> <tail>
                    "stored" | "fenced" => {
                        let (node, storage) = replica(words[1]);
                        let number = words[2].parse().unwrap();
                        let reply = AppendReply {
                            partition: LOG,
                            epoch: found.epoch(),
                            storage,
                            is_full: false,
                            outcome: match word {
                                "stored" => AppendOutcome::Stored { tail: Lsn(number) },
                                _ => AppendOutcome::Fenced { promised: Epoch(number) },
                            },
                        };
                        found.on_append_reply(node, reply)
                    }
                    // reloaded <version> / conflict <version>, with the chain as it is now
                    "reloaded" => found.on_reloaded(words[1].parse().unwrap(), chain.clone()),
                    // silent <replica>
                    "silent" => {
                        found.on_silent(&[replica(words[1]).0]);
                        Ok(())
                    }
                    "conflict" => {
                        let version = words[1].parse().unwrap();
                        found.on_conflict(version, chain.clone()).map(|won| {
                            writeln!(out, "{line} -> {}", if won { "won" } else { "again" }).unwrap();
                        })
                    }
                    "drop" => {
                        chain = chain.trimmed(lsn(words[1]).unwrap());
                        continue;
                    }
                    "publishing" => {
                        found.begin_publishing();
                        Ok(())
                    }
                    "published" => {
                        let (_, sequencer) = found.on_published().unwrap();
                        writeln!(out, "committed {}", sequencer.committed()).unwrap();
                        Ok(())
                    }
                    unknown => panic!("{unknown}"),
                }
            }
        };
        match outcome {
            Ok(()) => {
                let wants = show(takeover.as_mut().unwrap());
                writeln!(out, "{line} -> {wants}").unwrap();
            }
            Err(error) => writeln!(out, "{line} -> {error}").unwrap(),
        }
    }
    out
}

#[test]
fn no_silent_replica_becomes_a_voter_that_the_next_takeover_needs() {
    // The disk of node 2 may be lost. With a write quorum of one, a takeover needs each voter.
    check_steps(
        "segment 1 1 2,3 2
         take 2 2,3 1
         promised 3 1 1
         stored 3 1 -> publish on 1: e2[1..]@2?,3
         stored 2 1 -> publish on 1: e2[1..]@2,3",
    );
    // Three of the four voters are a fence quorum.
    check_steps(
        "segment 1 1 1,2,3,4 3
         take 2 1,2,3,4 2
         promised 1 1 1
         promised 2 1 1
         stored 1 1
         stored 2 1 -> publish on 1: e2[1..]@1,2,3?,4?
         stored 3 1 -> publish on 1: e2[1..]@1,2,3,4",
    );
}

#[test]
fn the_first_segment_begins_at_lsn_one() {
    check(
        "take 1 1,2,3
         stored 2 1
         stored 3 1
         published",
        expect![[r#"
            take 1 1,2,3 -> write [1..1)
            stored 2 1 -> write [1..1)
            stored 3 1 -> publish on 1: e1[1..]@1?,2,3
            committed 1
            published -> nothing
        "#]],
    );
}

#[test]
fn a_new_leader_copies_the_uncommitted_suffix() {
    check(
        "segment 1 1 1,2,3
         take 2 1,2,3
         promised 2 8 5
         promised 3 7 6
         records 1 6 2
         stored 3 8
         stored 2 8
         published",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 2 8 5 -> fence e1 at 1,3
            promised 3 7 6 -> read e1 [6..8) from 2,3,1
            records 1 6 2 -> write [6..8)
            stored 3 8 -> write [6..8)
            stored 2 8 -> publish on 1: e1[1..6]@1,2,3 e2[6..]@1,2,3
            committed 8
            published -> nothing
        "#]],
    );
}

#[test]
fn a_wiped_or_foreign_disk_does_not_vote() {
    check(
        "segment 1 1 1,2,3
         take 2 1,2,3
         promised 3- - 0
         promised 9 20 20
         promised 2 8 8
         promised 1 8 8
         stored 3- 8
         stored 2 8",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 3- - 0 -> fence e1 at 1,2,3
            promised 9 20 20 -> fence e1 at 1,2,3
            promised 2 8 8 -> fence e1 at 1,3
            promised 1 8 8 -> write [8..8)
            stored 3- 8 -> write [8..8)
            stored 2 8 -> publish on 1: e1[1..8]@1,2,3 e2[8..]@1,2,3-
        "#]],
    );
}

#[test]
fn a_voter_that_does_not_know_the_segment_counts_as_empty() {
    check(
        "segment 1 1 1,2,3
         segment 4 10 1,2,3
         take 5 1,2,3
         promised 2 12 10
         promised 3 - 0",
        expect![[r#"
            take 5 1,2,3 -> fence e4 at 1,2,3
            promised 2 12 10 -> fence e4 at 1,3
            promised 3 - 0 -> read e4 [10..12) from 2,3,1
        "#]],
    );
}

#[test]
fn replicas_without_a_recorded_storage_are_not_fenced() {
    check(
        "segment 1 1 1,2,3?
         take 2 1,2,3
         promised 3 - 0
         promised 2 4 4
         stored 2 4
         stored 3 4",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2
            promised 3 - 0 -> fence e1 at 1,2
            promised 2 4 4 -> write [4..4)
            stored 2 4 -> write [4..4)
            stored 3 4 -> publish on 1: e1[1..4]@1,2,3? e2[4..]@1,2,3
        "#]],
    );
}

#[test]
fn records_of_an_unpublished_segment_are_ignored() {
    // e2 failed after writing its suffix: nodes 1 and 2 have its segment, but the chain does not
    // contain it.
    check(
        "segment 1 1 1,2,3
         take 3 1,2,3
         promised 1 6 4 newest 2
         promised 2 6 4 newest 2
         reloaded 1
         records 2 4 2
         records 1 4 2",
        expect![[r#"
            take 3 1,2,3 -> fence e1 at 1,2,3
            promised 1 6 4 newest 2 -> fence e1 at 2,3
            promised 2 6 4 newest 2 -> reload
            reloaded 1 -> read e1 [4..6) from 2,1,3
            records 2 4 2 -> read e1 [4..6) from 2,1,3
            records 1 4 2 -> write [4..6)
        "#]],
    );
}

#[test]
fn a_log_server_that_dies_before_the_chain_is_known_does_not_delay_the_takeover() {
    check(
        "segment 1 1 1,2,3
         take 3 1,2,3
         promised 1 4 4
         promised 2 6 4 newest 2
         silent 2
         promised 3 4 4",
        expect![[r#"
            take 3 1,2,3 -> fence e1 at 1,2,3
            promised 1 4 4 -> fence e1 at 2,3
            promised 2 6 4 newest 2 -> reload
            silent 2 -> fence e1 at 2,3
            promised 3 4 4 -> write [4..4)
        "#]],
    );
}

#[test]
fn a_segment_published_during_the_fence_is_fenced_next() {
    check(
        "segment 1 1 1,2,3
         take 3 1,2,3
         promised 1 6 4 newest 2
         promised 2 6 4 newest 2
         segment 2 4 1,2,3
         reloaded 2
         promised 1 6 6
         promised 3 6 6
         stored 1 6
         stored 2 6",
        expect![[r#"
            take 3 1,2,3 -> fence e1 at 1,2,3
            promised 1 6 4 newest 2 -> fence e1 at 2,3
            promised 2 6 4 newest 2 -> reload
            reloaded 2 -> fence e2 at 1,2,3
            promised 1 6 6 -> fence e2 at 2,3
            promised 3 6 6 -> write [6..6)
            stored 1 6 -> write [6..6)
            stored 2 6 -> publish on 2: e1[1..4]@1,2,3 e2[4..6]@1,2,3 e3[6..]@1,2,3
        "#]],
    );
}

#[test]
fn losing_the_compare_and_set_ends_the_attempt() {
    check(
        "segment 1 1 1,2,3
         take 3 1,2,3
         promised 1 4 4
         promised 2 4 4
         stored 1 4
         stored 2 4
         segment 2 4 1,2,3
         conflict 2
         segment 5 4 1,2,3
         conflict 3",
        expect![[r#"
            take 3 1,2,3 -> fence e1 at 1,2,3
            promised 1 4 4 -> fence e1 at 2,3
            promised 2 4 4 -> write [4..4)
            stored 1 4 -> write [4..4)
            stored 2 4 -> publish on 1: e1[1..4]@1,2,3 e3[4..]@1,2,3
            conflict 2 -> log 7 changed during the takeover by e3; a new epoch is required
            conflict 3 -> log 7 already belongs to e5, so e3 comes too late
        "#]],
    );
}

#[test]
fn a_conflict_may_be_caused_by_the_own_write_or_a_trim() {
    check(
        "segment 1 1 1,2,3
         segment 2 9 1,2,3
         take 3 1,2,3
         promised 1 12 12
         promised 2 12 12
         stored 1 12
         stored 2 12
         drop 9
         conflict 6
         segment 3 12 1,2,3
         conflict 7
         published",
        expect![[r#"
            take 3 1,2,3 -> fence e2 at 1,2,3
            promised 1 12 12 -> fence e2 at 2,3
            promised 2 12 12 -> write [12..12)
            stored 1 12 -> write [12..12)
            stored 2 12 -> publish on 1: e1[1..9]@1,2,3 e2[9..12]@1,2,3 e3[12..]@1,2,3
            conflict 6 -> again
            conflict 6 -> publish on 6: e2[9..12]@1,2,3 e3[12..]@1,2,3
            conflict 7 -> won
            conflict 7 -> publish on 6: e2[9..12]@1,2,3 e3[12..]@1,2,3
            committed 12
            published -> nothing
        "#]],
    );
}

#[test]
fn a_higher_epoch_ends_the_attempt() {
    check(
        "segment 4 1 1,2,3
         take 4 1,2,3
         take 5 1,2,3
         refused 2 6
         take 5 1,2,3
         promised 1 1 1
         promised 2 1 1
         fenced 3 9",
        expect![[r#"
            take 4 1,2,3 -> log 7 already belongs to e4, so e4 comes too late
            take 5 1,2,3 -> fence e4 at 1,2,3
            refused 2 6 -> log 7 already belongs to e6, so e5 comes too late
            take 5 1,2,3 -> fence e4 at 1,2,3
            promised 1 1 1 -> fence e4 at 2,3
            promised 2 1 1 -> write [1..1)
            fenced 3 9 -> log 7 already belongs to e9, so e5 comes too late
        "#]],
    );
}

#[test]
fn segments_can_have_different_replica_sets() {
    check(
        "segment 1 1 1,2,3
         take 2 3,4,5
         promised 3 6 5
         promised 1 5 5
         records 1 5 1
         stored 3 6
         stored 1 6
         stored 5 6",
        expect![[r#"
            take 2 3,4,5 -> fence e1 at 1,2,3
            promised 3 6 5 -> fence e1 at 1,2
            promised 1 5 5 -> read e1 [5..6) from 3,1,2
            records 1 5 1 -> write [5..6)
            stored 3 6 -> write [5..6)
            stored 1 6 -> write [5..6)
            stored 5 6 -> publish on 1: e1[1..5]@1,2,3 e2[5..]@3,4?,5
        "#]],
    );
}

#[test]
fn trimmed_records_are_not_copied() {
    check(
        "segment 1 1 1,2,3
         take 2 1,2,3
         promised 3 9 2 trimmed 4
         promised 1 8 3
         records 1 4 2
         trimmed 7
         records 1 7 2",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 3 9 2 trimmed 4 -> fence e1 at 1,2
            promised 1 8 3 -> read e1 [4..9) from 3,1,2
            records 1 4 2 -> read e1 [6..9) from 3,1,2
            trimmed 7 -> read e1 [7..9) from 3,1,2
            records 1 7 2 -> write [7..9)
        "#]],
    );
}

#[test]
fn an_unreadable_record_is_dropped_if_it_was_never_committed() {
    // Only node 2 has record 7. As long as node 3 is silent, it may have it as well.
    check(
        "segment 1 1 1,2,3
         take 2 1,2,3
         promised 1 7 5
         promised 2 8 5
         unreadable
         records 1 5 2
         unreadable
         promised 3 6 5
         unreadable",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 1 7 5 -> fence e1 at 2,3
            promised 2 8 5 -> read e1 [5..8) from 2,1,3
            unreadable -> read e1 [5..8) from 2,1,3
            records 1 5 2 -> read e1 [7..8) from 2,1,3
            unreadable -> read e1 [7..8) from 2,1,3
            promised 3 6 5 -> read e1 [7..8) from 2,1,3
            unreadable -> write [5..7)
        "#]],
    );
    // Node 3 has it, so it may have been committed.
    check(
        "segment 1 1 1,2,3
         take 2 1,2,3
         promised 1 5 5
         promised 2 6 5
         promised 3 6 5
         unreadable",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 1 5 5 -> fence e1 at 2,3
            promised 2 6 5 -> read e1 [5..6) from 2,1,3
            promised 3 6 5 -> read e1 [5..6) from 2,1,3
            unreadable -> read e1 [5..6) from 2,1,3
        "#]],
    );
}

#[test]
fn a_commit_missing_from_all_replies_waits_for_other_voters() {
    // Node 2 knows of a commit that neither replica has stored: a disk lost acknowledged records.
    check(
        "segment 1 1 1,2,3
         take 2 1,2,3
         promised 1 4 4
         promised 2 5 8
         promised 3 9 8",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 1 4 4 -> fence e1 at 2,3
            promised 2 5 8 -> fence e1 at 3
            promised 3 9 8 -> read e1 [8..9) from 3,2,1
        "#]],
    );
}

#[test]
fn only_the_voters_of_the_last_segment_decide_where_it_ends() {
    check_steps(
        "segment 1 1 1,2,4
         segment 2 5 1,2,3
         take 3 1,2,3
         promised 1 6 5
         promised 4 - 0 -> fence e2 at 2,3
         promised 2 5 5
         promised 3- - 0
         unreadable -> read e2 [5..6) from 1,2,3
         promised 3 - 0
         unreadable -> write [5..5)",
    );
}

#[test]
fn the_fence_quorum_follows_the_write_quorum_of_the_old_segment() {
    let members = segment(&["1", "1", "1,2,3"]).members().to_vec();
    let chain = LogChain::default().extended(Segment::open(Epoch(1), Lsn(1), members, 1).unwrap());
    let recovered = Epoch(1).next_range(std::num::NonZeroU16::MIN).unwrap();
    for epoch in [Epoch(2), recovered] {
        let nodes = (1..=3).map(NodeId).collect();
        let mut takeover = Takeover::new(LOG, epoch, 1, chain.clone(), nodes, 2, SequencerLimits::default()).unwrap();
        let outcome = crate::ReplicaLog::default().fence(epoch, Epoch(1));
        for (word, next) in [("1", "fence e1 at 2,3"), ("2", "fence e1 at 3"), ("3", "write [1..1)")] {
            let (node, storage) = replica(word);
            takeover.on_fenced(node, FenceReply { storage, outcome }).unwrap();
            assert_eq!(show(&mut takeover), next);
        }
    }
}

#[test]
fn the_quorum_of_the_old_segment_decides_whether_an_unreadable_record_is_dropped() {
    // Record 5 is committed if node 3 has it too, however many replicas the new segment has.
    for replicas in ["1", "1,2,3,4,5"] {
        for (tail, next) in [(6, "read e1 [5..6) from 2,1,3"), (5, "write [5..5)")] {
            check_steps(&format!(
                "segment 1 1 1,2,3
                 take 2 {replicas}
                 promised 1 5 5
                 promised 2 6 5
                 unreadable -> read e1 [5..6) from 2,1,3
                 promised 3 {tail} 5
                 unreadable -> {next}"
            ));
        }
    }
}

#[test]
fn the_suffix_begins_neither_below_its_segment_nor_below_a_trim_point() {
    check_steps(
        "segment 1 5 1,2,3
         take 2 1,2,3
         promised 1 7 0
         promised 2 - 0 -> read e1 [5..7) from 1,2,3
         trimmed 4 -> read e1 [5..7) from 1,2,3
         take 3 1,2,3
         promised 1 7 0
         promised 2 - 0 trimmed 9 -> write [9..9)",
    );
}

#[test]
fn the_suffix_has_each_record_of_its_range_once() {
    check_steps(
        "segment 2 1 1,2,3
         take 3 1,2,3
         promised 1 8 5
         promised 2 5 5
         records 1 5 3 -> read e2 [5..8) from 1,2,3
         records 2 6 2 -> read e2 [5..8) from 1,2,3
         records 2 4 3 -> read e2 [7..8) from 1,2,3
         trimmed 6 -> read e2 [7..8) from 1,2,3
         records 2 7 2 -> write [6..8)",
    );
}

#[test]
fn a_trim_point_of_a_later_segment_does_not_extend_the_log() {
    check_steps(
        "segment 1 1 1,2,3
         take 2 1,2,3
         promised 1 8 5
         promised 2 5 5
         trimmed 20 -> write [8..8)",
    );
}

#[test]
fn a_promotion_invalidates_the_fence() {
    // Nodes 2 and 3 may have committed records that node 1 lacks.
    check_steps(
        "segment 1 1 1,2,3?
         take 3 1,2,3
         promised 1 4 4
         promote 3
         conflict 2 -> log 7 changed during the takeover by e3; a new epoch is required",
    );
    // The old disk of node 3 knows nothing of the records that its successor has helped to commit.
    check_steps(
        "segment 1 1 1,2,3
         take 3 1,2,3
         promised 1 4 4 newest 2
         promised 3 4 4 -> reload
         promote 3-
         reloaded 2 -> fence e1 at 1,2,3",
    );
}

#[test]
fn a_reply_during_the_publication_adds_no_voter() {
    check_steps(
        "take 1 1,2,3
         stored 1 1
         stored 2 1
         publishing
         stored 3 1 -> publish on 1: e1[1..]@1,2,3?",
    );
}

#[test]
fn each_fenced_segment_needs_its_own_confirmation() {
    check_steps(
        "segment 1 1 1,2,3
         take 4 1,2,3
         promised 1 4 4 newest 3
         promised 2 4 4 -> reload
         segment 2 4 1,2,3
         reloaded 2 -> fence e2 at 1,2,3
         promised 1 4 4 newest 3
         promised 2 4 4 -> reload",
    );
}

#[test]
fn a_write_quorum_below_a_majority_keeps_an_unreadable_record() {
    check_steps(
        "segment 1 1 1,2,3,4 2
         take 2 1,2,3
         promised 1 6 5
         promised 2 5 5
         promised 3 5 5
         unreadable -> read e1 [5..6) from 1,3,2,4
         promised 4 5 5
         unreadable -> write [5..5)",
    );
}
