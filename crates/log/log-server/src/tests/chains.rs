//! The copy of a log's chain, which shows a new leader that the metadata is outdated.

use abide_log::LocalLog as _;
use abide_types::Epoch;

use super::harness::{FIRST, LOG, Leader, Mode, OTHER, Request, SECOND, Server, chain};

#[test]
fn only_a_newer_chain_replaces_the_stored_one() {
    let server = Server::new(Mode::Sealing);
    let newest = chain(3, &[FIRST, SECOND]);
    // The epoch counts before the version, which a recovery of the metadata can lower.
    for older in [chain(9, &[FIRST]), chain(2, &[FIRST, SECOND])] {
        let server = server.restarted();
        for chain in [&older, &newest, &older] {
            server.send(Request::StoreChain(chain.clone()));
        }
        assert_eq!(server.log.tail(LOG).chain.unwrap(), newest);
        assert_eq!(server.restarted().log.tail(LOG).chain.unwrap(), newest);
    }
}

#[test]
fn a_fence_names_the_newest_epoch_of_the_chain_and_the_segments() {
    for (published, stored) in [(FIRST, SECOND), (SECOND, FIRST)] {
        let server = Server::new(Mode::Sealing);
        server.send(Request::StoreChain(chain(1, &[published])));
        server.send(stored.append(stored.base.0..4));
        let reply = server.send(Leader { epoch: Epoch(3), ..FIRST }.fence());
        assert!(reply.ends_with("newest: Epoch(2) }"), "{reply}");
    }
}

#[test]
fn each_log_keeps_its_own_chain() {
    let server = Server::new(Mode::Sealing);
    let chains = [(LOG, chain(1, &[FIRST])), (OTHER.log, chain(2, &[OTHER]))];
    for (log, chain) in chains.clone() {
        server.log.store_chain(log, chain, Box::new(|_| ()));
    }
    server.settle();
    let server = server.restarted();
    for (log, chain) in chains {
        assert_eq!(server.log.tail(log).chain, Some(chain));
    }
}
