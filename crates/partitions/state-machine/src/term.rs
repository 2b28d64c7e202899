//! What the current leader has announced: the version of the behaviour, and the number of its term.

use abide_types::{Epoch, Feature, Lsn, ServiceKeys, Timestamp};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::keys::{self, Table};
use crate::proto::{AnnounceLeader, KeeperLeases};
use crate::store::{Store, StoreError};

/// The version of the behaviour that this build implements. An announcement of a higher version
/// stops the partition. The leader announces a version when all nodes support it.
pub const VERSION: u32 = Feature::LATEST;

/// The random key from which the secrets in the ids of awakeables are derived. Each announcement has a new one.
pub type SecretKey = [u8; 16];

/// Each term adds 2^20 to the incarnations. They therefore keep increasing if a recovery of the log discards fewer than
/// 2^20 records and reuses their LSNs.
const LSNS_BITS: u32 = 20;
/// Incarnations have room for 2^20 terms in each range of epochs.
const TERMS_BITS: u32 = 20;

/// The announcement of the leader whose commands are applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Term {
    /// The version of the behaviour. 0 until version 3 was announced.
    pub(crate) version: u32,
    /// Increases with each leader. Unlike LSNs, terms are not reused after a recovery of the log.
    pub(crate) number: u64,
    pub(crate) epoch: u64,
    /// The last leases that this leader or a former one has announced.
    pub(crate) keeper_leases: Option<KeeperLeases>,
    /// Whether each plain service has few or many partition keys in this cluster.
    pub(crate) service_keys: ServiceKeys,
    /// The last key that was announced. `None` before version 13.
    pub(crate) secret_key: Option<SecretKey>,
    /// The time of the last record with an announcement. It is stored in the lineage, and not in the row of the term.
    pub(crate) announced_at: Timestamp,
}

impl Term {
    /// Reads the last announcement, without its time.
    pub(crate) fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let Some(row) = store.get(&keys::table_start(Table::Term))? else {
            return Ok(Self::default());
        };
        Self::from_bytes(&row).ok_or_else(|| StoreError {
            what: "decode the term",
            place: format!("{row:x?}"),
            source: None,
        })
    }

    /// Returns the term that begins with an announcement. Returns `None` before version 3, which stores no terms.
    pub(crate) fn after(self, announce: &AnnounceLeader) -> Option<Self> {
        let version = announce.state_machine_version.max(self.version);
        if !Feature::Terms.is_in(version) {
            return None;
        }
        // The number grows by as much as the epoch has grown, so it also skips the terms whose records were lost. In a
        // cluster that was restored from a backup, the epochs start again, while the rows have the old terms. The
        // number then grows by the whole new epoch.
        let passed = announce.epoch.checked_sub(self.epoch).unwrap_or(announce.epoch);
        let mut next = Self {
            version,
            number: self.number.saturating_add(passed),
            epoch: announce.epoch,
            keeper_leases: announce.keeper_leases.or(self.keeper_leases),
            service_keys: if announce.has_many_service_keys { ServiceKeys::Many } else { self.service_keys },
            secret_key: SecretKey::try_from(&announce.secret_key[..])
                .ok()
                .filter(|_| Feature::SecretAwakeables.is_in(version))
                .or(self.secret_key),
            announced_at: self.announced_at,
        };
        if !Feature::KeeperLeases.is_in(version) {
            next.keeper_leases = None;
        }
        if !Feature::Spread.is_in(version) {
            next.service_keys = ServiceKeys::Few;
        }
        Some(next)
    }

    /// Returns the incarnation for an invocation that the record `lsn` creates in this term. Later records get higher
    /// incarnations, even if a recovery has made a later term reuse LSNs.
    pub(crate) fn incarnation(self, lsn: Lsn) -> u64 {
        let range = self.number >> Epoch::RANGE_BITS;
        let number = self.number - (range << Epoch::RANGE_BITS);
        let terms = (range << TERMS_BITS) + number;
        (terms << LSNS_BITS).wrapping_add(lsn.0)
    }

    pub(crate) fn to_bytes(self) -> Bytes {
        let mut row = BytesMut::with_capacity(45);
        row.put_u32(self.version);
        row.put_u64(self.number);
        row.put_u64(self.epoch);
        if let Some(key) = self.secret_key {
            row.put_slice(&key);
        }
        if let Some(leases) = self.keeper_leases {
            row.put_u32(leases.start_ms);
            row.put_u32(leases.keeper_ms);
        }
        if self.service_keys == ServiceKeys::Many {
            row.put_u8(1);
        }
        row.freeze()
    }

    fn from_bytes(mut row: &[u8]) -> Option<Self> {
        Some(Self {
            version: row.try_get_u32().ok()?,
            number: row.try_get_u64().ok()?,
            epoch: row.try_get_u64().ok()?,
            // The fields after the key are together shorter than a key.
            secret_key: row.try_get_u128().ok().map(u128::to_be_bytes),
            keeper_leases: if row.len() <= 1 {
                None
            } else {
                Some(KeeperLeases { start_ms: row.try_get_u32().ok()?, keeper_ms: row.try_get_u32().ok()? })
            },
            service_keys: match row {
                [] => ServiceKeys::Few,
                [1] => ServiceKeys::Many,
                _ => return None,
            },
            announced_at: Timestamp::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn announce(term: Term, epoch: u64, version: u32) -> Option<Term> {
        term.after(&AnnounceLeader { epoch, state_machine_version: version, ..Default::default() })
    }

    #[test]
    fn a_term_is_not_reused_when_announcements_are_lost() {
        assert_eq!(announce(Term::default(), 4, 2), None);
        let kept = announce(Term::default(), 5, 3).expect("version 3 has terms");
        let lost = announce(kept, 6, 3).expect("version 3 has terms");
        let next = announce(kept, 7, 2).expect("the version is never lowered");
        assert!(kept.number < lost.number && lost.number < next.number);
        let raised = announce(next, 7, 4).expect("version 4 has terms");
        assert_eq!((raised.number, raised.version), (next.number, 4));
        assert_eq!(Term::from_bytes(&raised.to_bytes()), Some(raised));
    }

    #[test]
    fn a_successor_finds_the_leases_of_the_keeper() {
        let keeper_leases = Some(KeeperLeases { start_ms: 500, keeper_ms: 1_400 });
        let with_leases = |state_machine_version| {
            let term =
                Term::default().after(&AnnounceLeader { state_machine_version, keeper_leases, ..Default::default() });
            term.expect("the version has terms")
        };
        assert_eq!(with_leases(5).keeper_leases, None);
        let next = announce(with_leases(6), 2, 6).expect("version 6 has terms");
        assert_eq!(next.keeper_leases, keeper_leases);
        assert_eq!(Term::from_bytes(&next.to_bytes()), Some(next));
    }

    #[test]
    fn the_keys_of_services_are_stored_and_never_change_back() {
        for keeper_leases in [None, Some(KeeperLeases::default())] {
            let first = Term::default().after(&AnnounceLeader {
                state_machine_version: 7,
                keeper_leases,
                has_many_service_keys: true,
                ..Default::default()
            });
            let next = first.and_then(|first| announce(first, 2, 7));
            let next = next.expect("version 7 has terms");
            assert_eq!(next.service_keys, ServiceKeys::Many);
            assert_eq!(Term::from_bytes(&next.to_bytes()), Some(next));
        }
    }

    #[test]
    fn the_last_key_is_stored_from_version_13() {
        let with_key = |term: Term, state_machine_version, key: SecretKey| {
            let secret_key = Bytes::copy_from_slice(&key);
            let term = term.after(&AnnounceLeader { state_machine_version, secret_key, ..Default::default() });
            term.expect("the version has terms")
        };
        assert_eq!(with_key(Term::default(), 12, [1; 16]).secret_key, None);
        let first = with_key(Term::default(), 13, [1; 16]);
        assert_eq!(announce(first, 2, 13).and_then(|next| next.secret_key), Some([1; 16]));
        let next = with_key(first, 13, [2; 16]);
        assert_eq!(next.secret_key, Some([2; 16]));
        for keeper_leases in [None, Some(KeeperLeases::default())] {
            for service_keys in [ServiceKeys::Few, ServiceKeys::Many] {
                let term = Term { keeper_leases, service_keys, ..next };
                assert_eq!(Term::from_bytes(&term.to_bytes()), Some(term));
            }
        }
    }

    #[test]
    fn incarnations_increase_although_recoveries_reuse_lsns() {
        let mut term = Term::default();
        let mut incarnations = vec![term.incarnation(Lsn(1_000_000))];
        // Each recovery of the metadata starts a new range of epochs.
        let ranges = [0, 1, 0xffff, 2 * 0xffff, 100 * 0xffff];
        for epoch in ranges.iter().flat_map(|range| [1, 2, 99].map(|n| (range << 32) + n)) {
            term = announce(term, epoch, 3).expect("version 3 has terms");
            incarnations.extend([1, 1_000_000].map(|lsn| term.incarnation(Lsn(lsn))));
        }
        assert!(incarnations.is_sorted_by(|a, b| a < b), "{incarnations:?}");
    }

    #[test]
    fn terms_increase_although_the_epochs_of_a_restored_cluster_start_again() {
        let backup = announce(Term::default(), 50, 3).expect("version 3 has terms");
        let first = announce(backup, 1, 3).expect("version 3 has terms");
        let lost = announce(first, 2, 3).expect("version 3 has terms");
        let next = announce(first, 3, 3).expect("version 3 has terms");
        assert!(backup.number < first.number && lost.number < next.number);
    }
}
