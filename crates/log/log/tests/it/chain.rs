//! How chains are cut, compared and validated.

use abide_log::{ChainError, LogChain, PublishedChain, RecoveryMark};
use abide_types::{Epoch, Lsn};
use serde_json::{Value, json};

use crate::cluster::segment;

fn chain() -> LogChain {
    LogChain::default().extended(segment(1, 1)).extended(segment(2, 10)).extended(segment(3, 20))
}

fn decode_changed(change: impl FnOnce(&mut Value)) -> Result<LogChain, ChainError> {
    let mut document = serde_json::from_slice(&chain().to_json()).unwrap();
    change(&mut document);
    LogChain::from_json(document.to_string().as_bytes())
}

#[test]
fn a_recovery_keeps_exactly_the_segments_with_remaining_records() {
    let bases = |first, at| -> Vec<u64> {
        let chain = chain().continued(Lsn(first), segment(4, at));
        assert_eq!(chain.recoveries(), [RecoveryMark { epoch: Epoch(4), at: Lsn(at) }]);
        assert_eq!(LogChain::from_json(&chain.to_json()).unwrap(), chain);
        chain.segments().iter().map(|segment| segment.base().0).collect()
    };
    assert_eq!(bases(9, 21), [1, 10, 20, 21]);
    assert_eq!(bases(10, 20), [10, 20]);
    assert_eq!(bases(1, 5), [1, 5]);
    assert_eq!(bases(14, 15), [10, 15]);
    assert_eq!(bases(15, 15), [15]);
}

#[test]
fn copies_are_ordered_by_epoch_and_then_by_version() {
    let later = chain().extended(segment(4, 30));
    let copies = [(8, chain()), (9, chain()), (2, later)].map(|(version, chain)| PublishedChain { version, chain });
    for (rank, copy) in copies.iter().enumerate() {
        for (other_rank, other) in copies.iter().enumerate() {
            assert_eq!(copy.is_newer_than(other), rank > other_rank);
        }
    }
    assert!(!copies[1].is_lost(1, &chain()), "a restored chain can have a lower version than its copy");
}

#[test]
fn a_document_with_ambiguous_records_or_votes_is_rejected() {
    for (field, value, violated) in [
        ("/segments/0/replicas/1/node", 1, "replicas must be distinct"),
        ("/segments/0/write_quorum", 0, "the write quorum must be between 1 and the number of replicas"),
        ("/segments/0/base", 0, "the base must be at least 1"),
        ("/segments/0/base", 10, "a closed segment must contain records"),
        ("/segments/0/epoch", 2, "epochs must increase"),
        ("/segments/0/end", 11, "it must begin where the previous segment ends"),
    ] {
        let decoded = decode_changed(|document| *document.pointer_mut(field).unwrap() = json!(value));
        assert!(matches!(decoded, Err(ChainError::Broken { rule, .. }) if rule == violated), "{violated}: {decoded:?}");
    }
}

#[test]
fn a_stored_order_for_an_earlier_segment_has_no_effect() {
    for (segment, applies) in [(2, false), (3, true)] {
        let order = json!({ "segment": segment, "lost": [], "floor": 1, "has_gap": true });
        let chain = decode_changed(|document| document["salvage"] = order).unwrap();
        assert_eq!(chain.order().map(|order| order.has_gap), applies.then_some(true));
    }
}

#[test]
fn a_later_recovery_keeps_the_marks_of_earlier_ones() {
    let recovered = chain().continued(Lsn(1), segment(4, 5)).continued(Lsn(30), segment(5, 30));
    let marks = [(4, 5), (5, 30)].map(|(epoch, at)| RecoveryMark { epoch: Epoch(epoch), at: Lsn(at) });
    assert_eq!(LogChain::from_json(&recovered.to_json()).unwrap().recoveries(), marks);
}
