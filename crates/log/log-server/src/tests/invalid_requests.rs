//! A request from the network that no correct leader can have sent changes nothing.

use std::sync::Arc;
use std::sync::mpsc::channel;

use abide_log::{LocalLog as _, LogClient};
use abide_rpc::proto::log as pb;
use abide_types::{Epoch, Lsn, NodeId};
use prost::Message as _;

use super::harness::{FIRST, LOG, Leader, Mode, Peers, Server, chain};
use crate::LogService;

/// A server with the records 1 to 5, of which the first two are committed, and its service.
fn serving() -> (Server, Arc<LogService>) {
    let server = Server::new(Mode::Sealing);
    server.send(FIRST.append(1..3));
    server.send(FIRST.append(3..6));
    let peers = Arc::<Peers>::default();
    let client = LogClient::new(NodeId(1), peers.clone(), None);
    let service = LogService::new(client, Some(server.log.clone()), peers);
    service.check_epochs(Arc::new(|_| Epoch(1)));
    (server, service)
}

#[test]
fn an_invalid_append_is_ignored() {
    let (server, service) = serving();
    let send = |append: &pb::Append| {
        let message = pb::Message { body: Some(pb::message::Body::Append(append.clone())) };
        service.message(NodeId(2), message.encode_to_vec().into());
        server.settle();
        server.log.tail(LOG)
    };
    let before = server.log.tail(LOG);
    let partition = LOG.0.into();
    let valid = pb::Append { partition, epoch: 2, base: 3, first: 3, committed: 3, trimmed: 3, ..Default::default() };
    for invalid in [
        pb::Append { epoch: u64::MAX, ..valid.clone() },
        pb::Append { base: 1 << 61, ..valid.clone() },
        pb::Append { first: 1 << 61, ..valid.clone() },
        pb::Append { committed: 1 << 61, ..valid.clone() },
        pb::Append { trimmed: 4, ..valid.clone() },
        pb::Append { checksums: vec![0], payloads: vec!["corrupt".into()], ..valid.clone() },
    ] {
        for _attempt in 0..2 {
            assert_eq!(send(&invalid), before, "{invalid:?}");
        }
    }
    let after = send(&valid);
    assert_eq!((after.promised, after.trimmed), (Epoch(2), Lsn(3)));
}

#[test]
fn an_invalid_call_is_refused() {
    use pb::call::Body;
    let (server, service) = serving();
    let partition = LOG.0.into();
    let trim = |trimmed| Body::Trim(pb::Trim { partition, trimmed });
    let fence = |epoch| Body::Fence(pb::Fence { partition, epoch, segment: 1, recovery: None });
    let store_chain = |epoch| {
        let document = chain(1, &[Leader { epoch: Epoch(epoch), ..FIRST }]).chain.to_json().into();
        Body::StoreChain(pb::StoreChain { partition, chain: Some(pb::PublishedChain { version: 1, document }) })
    };
    let call = |body| {
        let (sender, reply) = channel();
        service.call(pb::Call { body: Some(body) }.encode_to_vec().into(), move |reply| sender.send(reply).unwrap());
        server.settle();
        reply.try_recv().unwrap()
    };
    for (invalid, valid) in [(trim(4), trim(3)), (fence(1 << 51), fence(2)), (store_chain(1 << 51), store_chain(2))] {
        let before = server.log.tail(LOG);
        call(invalid).unwrap_err();
        assert_eq!(server.log.tail(LOG), before);
        call(valid).unwrap();
        assert_ne!(server.log.tail(LOG), before);
    }
}
