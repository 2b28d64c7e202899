//! Which records a reader returns, and when it reports them as trimmed or lost.

use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_log::{ChainStore as _, Found, LogReader, ReadError, ReadOutcome, Record};
use abide_types::{Epoch, Lsn, NodeId};

use crate::cluster::{Cluster, LOG, REPLICAS, append, letters, run, run_on_node_1, segment, settle};
use crate::servers::Fault;

const EMPTY: Fault = Fault::Reads(ReadOutcome::Unknown);
const LOST: ReadError = ReadError::Lost { partition: LOG, lsn: Lsn(1), next: Lsn(3) };

/// Stores "abx" on `nodes`, and closes their segment before the "x".
async fn closed_segment(cluster: &Cluster, nodes: &[u32]) -> LogReader {
    cluster.write(1, nodes, "abx").await;
    let closed = cluster.metadata.chain().extended(segment(2, 3));
    cluster.metadata.state().chain = closed;
    reader(cluster)
}

fn reader(cluster: &Cluster) -> LogReader {
    LogReader::new(cluster.client.clone(), LOG, cluster.metadata.subscribe(LOG))
}

/// Reads as a follower does. Returns `None` if the reader keeps waiting.
async fn read(reader: &mut LogReader, from: u64) -> Option<Result<String, ReadError>> {
    let found = timeout(Duration::from_secs(3), reader.read(Lsn(from), 1000)).await.ok()?;
    Some(found.map(|found| letters(&found.records)))
}

/// Reads from the first record on, as a new leader does.
async fn read_chain(cluster: &Cluster, end: u64) -> Result<Found, ReadError> {
    LogReader::read_chain(&cluster.client, LOG, &cluster.metadata.chain(), Lsn(1), Lsn(end), 1000, |_| false).await
}

#[test]
fn an_open_segment_is_read_up_to_its_commit_position() {
    let test = async |cluster: Cluster| {
        let mut writer = cluster.lead(1, REPLICAS).await;
        append(&mut writer, "a");
        settle(&mut writer).await;
        cluster.fail(&[2, 3], Fault::Down);
        append(&mut writer, "x");
        cluster.heal(&[2, 3]);
        let mut reader = reader(&cluster);
        assert_eq!(read(&mut reader, 1).await, Some(Ok("a".into())));
        assert_eq!(read(&mut reader, 2).await, None);
    };
    run(test);
    run_on_node_1(test);
}

#[test]
fn a_closed_segment_is_read_up_to_its_end() {
    run(async |cluster| {
        let mut reader = closed_segment(&cluster, REPLICAS).await;
        assert_eq!(read(&mut reader, 1).await, Some(Ok("ab".into())));
        assert_eq!(read(&mut reader, 3).await, None);
        assert_eq!(letters(&read_chain(&cluster, 2).await.unwrap().records), "a");
    });
}

#[test]
fn records_that_were_not_requested_are_dropped() {
    run_on_node_1(async |cluster| {
        let mut reader = closed_segment(&cluster, REPLICAS).await;
        let record = |epoch, lsn, letter: &'static str| Record::new(LOG, Epoch(epoch), Lsn(lsn), letter.into());
        for records in [vec![record(2, 2, "x")], vec![record(1, 1, "a")], vec![record(1, 2, "b"), record(1, 3, "x")]] {
            cluster.fail(&[1], Fault::Reads(ReadOutcome::Records { records, tail: Lsn(4), committed: Lsn(4) }));
            assert_eq!(read(&mut reader, 2).await, Some(Ok("b".into())));
        }
    });
}

#[test]
fn a_record_is_not_lost_while_a_replica_may_have_it() {
    for fault in [Fault::Down, Fault::LosesReads, Fault::Reads(ReadOutcome::Corrupt { lsn: Lsn(1) })] {
        for last in REPLICAS {
            run(async |cluster| {
                let mut reader = closed_segment(&cluster, REPLICAS).await;
                cluster.fail(REPLICAS, EMPTY);
                cluster.fail(&[*last], fault.clone());
                assert_eq!(read(&mut reader, 1).await, None);
                assert_eq!(read_chain(&cluster, 3).await, Err(ReadError::Unreachable { partition: LOG, lsn: Lsn(1) }));
                let removed = NodeId(*last);
                let mut reader = reader.without_removed(move |node| node == removed);
                assert_eq!(read(&mut reader, 1).await, Some(Err(LOST)));
                cluster.fail(REPLICAS, EMPTY);
                assert_eq!(read_chain(&cluster, 3).await, Err(LOST));
            });
        }
    }
}

#[test]
fn each_missing_record_gets_time_to_appear() {
    run(async |cluster| {
        let mut reader = closed_segment(&cluster, REPLICAS).await;
        cluster.fail(REPLICAS, EMPTY);
        assert_eq!(read(&mut reader, 1).await, Some(Err(LOST)));
        let repair = async {
            sleep(Duration::from_millis(500)).await;
            cluster.heal(&[3]);
        };
        let (found, ()) = tokio::join!(read(&mut reader, 2), repair);
        assert_eq!(found, Some(Ok("b".into())));
    });
}

#[test]
fn a_trim_counts_only_if_no_replica_has_the_record_and_only_within_its_segment() {
    run_on_node_1(async |cluster| {
        let mut reader = closed_segment(&cluster, REPLICAS).await;
        for node in REPLICAS {
            assert_eq!(read(&mut reader, 1).await, Some(Ok("ab".into())));
            cluster.servers.get(*node).log.trim(Lsn(4));
        }
        assert_eq!(read(&mut reader, 1).await, Some(Err(ReadError::Trimmed { partition: LOG, first: Lsn(3) })));
    });
}

#[test]
fn records_from_another_node_are_marked_as_borrowed() {
    for nodes in [[1, 2], [2, 3]] {
        run_on_node_1(async |cluster| {
            closed_segment(&cluster, &nodes).await;
            assert_eq!(read_chain(&cluster, 3).await.unwrap().borrowed, !nodes.contains(&1));
            cluster.fail(&[1], EMPTY);
            assert!(read_chain(&cluster, 3).await.unwrap().borrowed);
        });
    }
}
