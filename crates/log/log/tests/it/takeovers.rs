//! Whole takeovers, in which single requests fail.

use std::time::Duration;

use abide_clock::sleep;
use abide_log::{LogChain, ReadOutcome, RecoveryMark, Refused, TakeOverError, TakeOverRequest, take_over};
use abide_types::{Epoch, Lsn};

use crate::cluster::{REPLICAS, append, letters, request, run, segment};
use crate::metadata::PublishFault;
use crate::servers::{Fault, Server};

const CORRUPT: Fault = Fault::Reads(ReadOutcome::Corrupt { lsn: Lsn(1) });

#[test]
fn an_epoch_allows_one_attempt() {
    run(async |cluster| {
        cluster.fail(REPLICAS, Fault::Down);
        assert_eq!(cluster.inherit(5, REPLICAS).await, Err("a write quorum"));
        cluster.heal(REPLICAS);
        for epoch in [5, 4, 5] {
            assert!(matches!(cluster.take_over(epoch, REPLICAS).await, Err(TakeOverError::EpochUsed { .. })));
        }
        assert_eq!(cluster.inherit(6, REPLICAS).await.unwrap(), "");
    });
}

#[test]
fn only_a_log_without_segments_begins_at_the_origin() {
    run(async |cluster| {
        for (epoch, origin) in [(1, Lsn(40)), (2, Lsn(50))] {
            let request = TakeOverRequest { origin, ..request(epoch, REPLICAS) };
            let taken = take_over(&cluster.client, &*cluster.metadata, request).await.unwrap();
            assert_eq!(taken.tail, Lsn(40));
        }
    });
}

#[test]
fn a_takeover_waits_for_the_last_disk_with_a_committed_record() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "").await;
        cluster.fail(&[1], Fault::Down);
        cluster.write(2, REPLICAS, "a").await;
        cluster.heal(&[1]);
        *cluster.servers.get(2) = Server::default();
        cluster.fail(&[3], Fault::Down);
        assert_eq!(cluster.inherit(3, REPLICAS).await, Err("a fence quorum"));
        cluster.heal(&[3]);
        assert_eq!(cluster.inherit(4, REPLICAS).await.unwrap(), "a");
    });
}

#[test]
fn a_takeover_waits_for_an_intact_copy_of_a_committed_record() {
    for fault in [CORRUPT, Fault::Reads(ReadOutcome::Unknown)] {
        run(async |cluster| {
            cluster.write(1, REPLICAS, "ab").await;
            cluster.fail(REPLICAS, fault);
            assert_eq!(cluster.inherit(2, REPLICAS).await, Err("an intact copy of the suffix"));
            cluster.heal(&[3]);
            assert_eq!(cluster.inherit(3, REPLICAS).await.unwrap(), "ab");
        });
    }
}

#[test]
fn a_corrupt_record_is_dropped_when_all_other_voters_deny_it() {
    run(async |cluster| {
        let mut writer = cluster.lead(1, REPLICAS).await;
        cluster.fail(&[2, 3], Fault::Down);
        append(&mut writer, "a");
        cluster.fail(&[1], CORRUPT);
        cluster.heal(&[2]);
        assert_eq!(cluster.inherit(2, REPLICAS).await, Err("an intact copy of the suffix"));
        cluster.heal(&[3]);
        assert_eq!(cluster.inherit(3, REPLICAS).await.unwrap(), "");
    });
}

#[test]
fn a_publication_is_repeated_until_the_chain_has_the_segment() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "a").await;
        cluster.metadata.state().next_fault = Some(PublishFault::RequestLost);
        assert_eq!(cluster.inherit(2, REPLICAS).await.unwrap(), "a");
        cluster.metadata.state().next_fault = Some(PublishFault::ReplyLost);
        assert_eq!(cluster.inherit(3, REPLICAS).await.unwrap(), "a");
        cluster.metadata.state().is_read_only = true;
        assert_eq!(cluster.inherit(4, REPLICAS).await, Err("the metadata plane"));
    });
}

#[test]
fn a_publication_keeps_a_concurrent_trim() {
    run(async |cluster| {
        let chain = LogChain::default().extended(segment(1, 1)).extended(segment(2, 5));
        cluster.metadata.state().next_fault = Some(PublishFault::PrecededBy(chain.trimmed(Lsn(5))));
        cluster.metadata.state().chain = chain;
        cluster.write(3, REPLICAS, "a").await;
        assert_eq!(cluster.metadata.chain().segments(), [segment(3, 5)]);
    });
}

#[test]
fn a_publication_never_replaces_a_concurrent_segment() {
    for rival in [2, 4] {
        run(async |cluster| {
            cluster.write(1, REPLICAS, "a").await;
            let chain = cluster.metadata.chain().extended(segment(rival, 2));
            cluster.metadata.state().next_fault = Some(PublishFault::PrecededBy(chain.clone()));
            let taken = cluster.take_over(3, REPLICAS).await;
            assert!(matches!(taken, Err(TakeOverError::Refused(Refused::Overtaken { .. } | Refused::Deposed { .. }))));
            assert_eq!(cluster.metadata.chain(), chain);
        });
    }
}

#[test]
fn fences_and_appends_announce_the_last_recovery() {
    run(async |cluster| {
        let chain = LogChain::default().continued(Lsn(9), segment(1, 9)).continued(Lsn(5), segment(2, 5));
        cluster.metadata.state().chain = chain;
        for epoch in [3, 4] {
            cluster.write(epoch, REPLICAS, "a").await;
            let last = Some(RecoveryMark { epoch: Epoch(2), at: Lsn(5) });
            let server = cluster.servers.get(1);
            assert_eq!(server.last_fence.unwrap().recovery, last);
            assert_eq!(server.last_append.as_ref().unwrap().published_recovery(), last);
        }
    });
}

#[test]
fn an_ordered_recovery_counts_as_published_after_its_first_commit() {
    run(async |cluster| {
        let ordered = br#"{
            "segments": [{"epoch": 1, "base": 1, "replicas": [{"node": 5, "storage": "5"}], "write_quorum": 1}],
            "salvage": {"segment": 1, "lost": [{"node": 5, "storage": "5"}], "floor": 8}
        }"#;
        cluster.metadata.state().chain = LogChain::from_json(ordered).unwrap();
        let announced = || cluster.servers.get(1).last_append.as_ref().unwrap().published_recovery();
        let mut writer = cluster.lead(2, REPLICAS).await;
        append(&mut writer, "a");
        assert_eq!(announced(), None);
        writer.receive().unwrap();
        append(&mut writer, "b");
        assert_eq!(announced(), Some(RecoveryMark { epoch: Epoch(2), at: Lsn(8) }));
    });
}

#[test]
fn a_refused_fence_is_no_promise_of_an_empty_replica() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "a").await;
        for node in REPLICAS {
            cluster.servers.get(*node).log.fence(Epoch(3), Epoch(1));
        }
        let taken = cluster.take_over(2, &[4, 5]).await;
        assert!(matches!(taken, Err(TakeOverError::Refused(Refused::Deposed { .. }))));
    });
}

#[test]
fn a_trim_after_the_fence_shortens_the_suffix_only_by_the_trimmed_records() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "abc").await;
        // The servers promise at once, but the replies of a quorum take 2 ms.
        let trim = async {
            sleep(Duration::from_millis(1)).await;
            for node in REPLICAS {
                cluster.servers.get(*node).log.trim(Lsn(2));
            }
        };
        let (taken, ()) = tokio::join!(cluster.take_over(2, REPLICAS), trim);
        assert_eq!(letters(&taken.unwrap().suffix), "bc");
    });
}

#[test]
fn a_new_segment_has_the_requested_write_quorum() {
    run(async |cluster| {
        cluster.write(1, REPLICAS, "a").await;
        let request = TakeOverRequest { write_quorum: 3, ..request(2, REPLICAS) };
        let taken = take_over(&cluster.client, &*cluster.metadata, request).await.unwrap();
        assert_eq!(taken.chain.last().unwrap().write_quorum(), 3);
    });
}
