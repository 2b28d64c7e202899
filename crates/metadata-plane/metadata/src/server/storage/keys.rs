//! All keys of the database. Their numbers are part of the disk format. See [`super::values`] for
//! the encoding of openraft's types.

/// A key. The first byte is the number of the variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Key<'a> {
    /// 1. Value: the name of a [`Format`](super::values::Format).
    Format,
    /// 2. Value: `IdentityRecord`.
    Identity,
    /// 3. Value: `Vote`.
    Vote,
    /// 4. Value: `LogId` of the last entry known to be committed.
    Committed,
    /// 5. Value: `LogId` of the last entry that was purged.
    Purged,
    /// 6. Value: the last applied entry, the membership, and the version of the last deletion.
    Applied,
    /// 7. Value: the last snapshot with its metadata.
    Snapshot,
    /// 8, then the version (8 bytes, big-endian). Value: the 16-byte ID of the transaction with
    /// that version.
    Recent(u64),
    /// 9. Value: `ProgressRecord`.
    Progress,
    /// 10. Value: the fingerprint of the cluster, and the index of this directory's first registration (8 bytes each,
    ///     big-endian).
    Joined,
    /// 16, then the index (8 bytes, big-endian). Value: `Entry`.
    Entry(u64),
    /// 17, then the document's key. Value: version (8 bytes, big-endian), then the document.
    Document(&'a str),
}

impl Key<'_> {
    const RECENT: u8 = 8;
    const ENTRY: u8 = 16;
    const DOCUMENT: u8 = 17;

    /// The range of the recent transactions.
    pub(crate) const RECENT_RANGE: ([u8; 1], [u8; 1]) = ([Self::RECENT], [Self::RECENT + 1]);
    /// The range of the log entries.
    pub(crate) const ENTRY_RANGE: ([u8; 1], [u8; 1]) = ([Self::ENTRY], [Self::ENTRY + 1]);
    /// The range of the documents.
    pub(crate) const DOCUMENT_RANGE: ([u8; 1], [u8; 1]) = ([Self::DOCUMENT], [Self::DOCUMENT + 1]);

    /// Encodes the key.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let numbered = |prefix: u8, number: u64| {
            let mut bytes = vec![prefix];
            bytes.extend_from_slice(&number.to_be_bytes());
            bytes
        };
        match self {
            Self::Format => vec![1],
            Self::Identity => vec![2],
            Self::Vote => vec![3],
            Self::Committed => vec![4],
            Self::Purged => vec![5],
            Self::Applied => vec![6],
            Self::Snapshot => vec![7],
            Self::Progress => vec![9],
            Self::Joined => vec![10],
            Self::Recent(version) => numbered(Self::RECENT, *version),
            Self::Entry(index) => numbered(Self::ENTRY, *index),
            Self::Document(key) => {
                let mut bytes = vec![Self::DOCUMENT];
                bytes.extend_from_slice(key.as_bytes());
                bytes
            }
        }
    }
}

/// The number in a [`Key::Recent`] or [`Key::Entry`].
pub(crate) fn number_of(key: &[u8]) -> Option<u64> {
    key.get(1..)?.try_into().ok().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_keys_is_stable() {
        let golden: [(Key<'_>, &[u8]); 12] = [
            (Key::Joined, &[10]),
            (Key::Progress, &[9]),
            (Key::Format, &[1]),
            (Key::Identity, &[2]),
            (Key::Vote, &[3]),
            (Key::Committed, &[4]),
            (Key::Purged, &[5]),
            (Key::Applied, &[6]),
            (Key::Snapshot, &[7]),
            (Key::Recent(258), &[8, 0, 0, 0, 0, 0, 0, 1, 2]),
            (Key::Entry(258), &[16, 0, 0, 0, 0, 0, 0, 1, 2]),
            (Key::Document("log/1"), b"\x11log/1"),
        ];
        for (key, bytes) in golden {
            assert_eq!(key.bytes(), bytes, "{key:?}");
        }
        assert_eq!(number_of(&Key::Entry(258).bytes()), Some(258));
        assert_eq!(number_of(&[16, 1]), None);
    }
}
