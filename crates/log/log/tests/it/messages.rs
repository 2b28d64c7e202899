//! Appends and their replies on the way between a sequencer and a log server.

use std::time::Duration;

use abide_log::{
    AppendOutcome, AppendReply, Incoming, LocalLog as _, Mailbox, Record, Refusal, StorageId, decode_message,
    encode_replies,
};
use abide_rpc::proto::log as pb;
use abide_types::{Epoch, Lsn, NodeId};
use prost::Message as _;

use crate::cluster::{LOG, run};

fn reply(outcome: AppendOutcome) -> AppendReply {
    AppendReply { partition: LOG, epoch: Epoch(2), storage: StorageId(1), is_full: false, outcome }
}

fn stored(tail: u64) -> AppendReply {
    reply(AppendOutcome::Stored { tail: Lsn(tail) })
}

fn buffered(replies: [(NodeId, AppendReply); 2]) -> Vec<(NodeId, AppendReply)> {
    let mailbox = Mailbox::new();
    for (node, reply) in replies {
        mailbox.put(node, reply);
    }
    let mut out = Vec::new();
    mailbox.try_take(&mut out);
    out
}

#[test]
fn an_acknowledgement_replaces_only_a_lower_one_of_the_same_segment_and_disk() {
    let node = NodeId(1);
    let last = (node, stored(6));
    assert_eq!(buffered([(node, stored(5)), last]), [last]);
    for first in [
        (NodeId(2), stored(5)),
        (node, stored(7)),
        (node, AppendReply { epoch: Epoch(3), ..stored(5) }),
        (node, AppendReply { storage: StorageId(2), ..stored(5) }),
        (node, reply(AppendOutcome::Fenced { promised: Epoch(3) })),
        (node, reply(AppendOutcome::Gap { tail: Lsn(5) })),
    ] {
        assert_eq!(buffered([first, last]), [first, last]);
    }
}

#[test]
fn replies_survive_encoding() {
    let refusals = [Refusal::DiskFull, Refusal::Overloaded, Refusal::BaseConflict, Refusal::Corrupt];
    let mut replies = refusals.map(AppendOutcome::Refused).map(reply).to_vec();
    replies.push(reply(AppendOutcome::Gap { tail: Lsn(5) }));
    replies.push(reply(AppendOutcome::Fenced { promised: Epoch(3) }));
    replies.push(AppendReply { is_full: true, ..stored(6) });
    assert!(matches!(decode_message(encode_replies(&replies)), Ok(Incoming::Replies(decoded)) if decoded == replies));
}

#[test]
fn small_and_large_records_need_their_checksums() {
    for size in [1, 64 << 10] {
        let record = Record::new(LOG, Epoch(2), Lsn(5), vec![7; size].into());
        let decode = |checksums| {
            let payloads = vec![record.payload().clone()];
            let append =
                pb::Append { partition: LOG.0.into(), epoch: 2, first: 5, checksums, payloads, ..Default::default() };
            decode_message(pb::Message { body: Some(pb::message::Body::Append(append)) }.encode_to_vec().into())
        };
        assert!(matches!(decode(vec![record.checksum()]), Ok(Incoming::Append(_))));
        assert!(matches!(decode(vec![!record.checksum()]), Ok(Incoming::CorruptAppend { .. })));
        assert!(decode(Vec::new()).is_err());
    }
}

#[test]
fn the_state_of_a_log_survives_encoding() {
    run(async |cluster| {
        cluster.servers.get(1).log.append(Epoch(2), Lsn(5), Lsn(5), 4, Lsn(7));
        cluster.servers.get(1).log.trim(Lsn(6));
        cluster.servers.get(1).log.fence(Epoch(3), Epoch(2));
        let received = cluster.client.tail(NodeId(1), LOG, Duration::from_secs(1)).await.unwrap();
        assert_eq!(received, cluster.servers.tail(LOG));
    });
}
