//! Sends the state of a partition to a replica that is new or has to rebuild its store.
//!
//! The receiver fetches the rows in batches, with one call for each. A batch is called a *piece* here, and is unrelated
//! to the pieces of large values. A transfer is a task that answers these calls from a consistent view, without the
//! partition's task.
//!
//! A transfer ends with its last piece, after a pause without calls, or when the same node starts another transfer of
//! the partition. Start at [`Transfers::serve`]; `replica::rebuild` has the receiver.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::random::HashMap;
use abide_pacing::Bandwidth;
use abide_partition_client::protocol::Malformed;
use abide_partition_store::{PartitionReader, View};
use abide_rpc::Reply;
use abide_rpc::proto::partition::{FetchState, StateAnswer, StatePiece, state_answer::Kind};
use abide_state_machine::StoreError;
use abide_supervisor::may_block;
use abide_types::{Lsn, NodeId, PartitionId, error_chain};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{self, Receiver, Sender};

use crate::limits::ProcessorOptions;

/// A transfer ends after this time without a call.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The time limit of a call for one piece.
pub(crate) const PIECE_WITHIN: Duration = Duration::from_secs(10);
/// Approximate size of the largest piece in bytes; a single row may be larger.
const PIECE_BYTES_MAX: usize = 1 << 20;
/// Greater than every key.
const END: &[u8] = &[u8::MAX; 64];

/// The transfers from this node.
pub(crate) struct Transfers {
    running: Mutex<Running>,
    /// The limit on concurrent transfers. Each one keeps RocksDB from deleting overwritten rows, and competes with
    /// requests for disk and network.
    running_max: usize,
    bandwidth: Bandwidth,
    /// The size of a piece: one transfer's share of a second's bandwidth when `running_max` transfers run, up to
    /// [`PIECE_BYTES_MAX`].
    piece_bytes: usize,
}

struct Running {
    next: u64,
    transfers: HashMap<u64, Transfer>,
}

struct Transfer {
    to: NodeId,
    partition: PartitionId,
    asks: Sender<Ask>,
}

struct Ask {
    after: Bytes,
    reply: Reply,
}

impl Transfers {
    pub(crate) fn new(options: &ProcessorOptions) -> Self {
        let share = options.copy_bytes_per_second as usize / options.copies_max.max(1);
        Self {
            running: Mutex::new(Running {
                // Random, so that a call for a transfer from before this node's restart does not match a new one.
                next: abide_clock::random::bits() >> 1,
                transfers: HashMap::default(),
            }),
            running_max: options.copies_max,
            bandwidth: Bandwidth::new(options.copy_bytes_per_second),
            piece_bytes: share.clamp(1, PIECE_BYTES_MAX),
        }
    }

    /// Starts or continues a transfer.
    pub(crate) fn serve(
        self: &Arc<Self>,
        to: NodeId,
        partition: PartitionId,
        reader: &PartitionReader,
        fetch: FetchState,
        reply: Reply,
    ) {
        let asks = match fetch.transfer {
            // Refuse at once. Otherwise the receiver would interrupt its work for a transfer that fails halfway.
            0 if reader.health().damage().is_some() => Err("the store of this replica is damaged"),
            0 => self.begin(to, partition, reader, Lsn(fetch.first)),
            transfer => self.running(transfer, to, partition),
        };
        let ask = Ask { after: fetch.after, reply };
        match asks {
            Ok(asks) => {
                if let Err(error) = asks.try_send(ask) {
                    let (TrySendError::Full(ask) | TrySendError::Closed(ask)) = error;
                    ask.reply.send(unavailable("the transfer has ended"));
                }
            }
            Err(reason) => ask.reply.send(unavailable(reason)),
        }
    }

    /// Ends all transfers.
    pub(crate) fn end_all(&self) {
        self.running.lock().transfers.clear();
    }

    fn running(&self, transfer: u64, to: NodeId, partition: PartitionId) -> Result<Sender<Ask>, &'static str> {
        let running = self.running.lock();
        running
            .transfers
            .get(&transfer)
            .filter(|transfer| (transfer.to, transfer.partition) == (to, partition))
            .map(|transfer| transfer.asks.clone())
            .ok_or("no such transfer")
    }

    fn begin(
        self: &Arc<Self>,
        to: NodeId,
        partition: PartitionId,
        reader: &PartitionReader,
        first: Lsn,
    ) -> Result<Sender<Ask>, &'static str> {
        let mut running = self.running.lock();
        // A node that starts a transfer has abandoned its former one.
        running.transfers.retain(|_, transfer| (transfer.to, transfer.partition) != (to, partition));
        if self.running_max <= running.transfers.len() {
            return Err("too many transfers are running");
        }
        running.next += 1;
        let id = running.next;
        let (sender, asks) = mpsc::channel(1);
        let transfers = Arc::clone(self);
        let reader = reader.clone();
        tokio::spawn(async move {
            send_pieces(&reader, id, first, asks, &transfers).await;
            transfers.running.lock().transfers.remove(&id);
        });
        let asks = sender.clone();
        running.transfers.insert(id, Transfer { to, partition, asks: sender });
        tracing::info!(%partition, %to, "sending the state of a partition to another replica");
        Ok(asks)
    }
}

/// Answers calls until the last piece is sent or no call arrives.
async fn send_pieces(
    reader: &PartitionReader,
    transfer: u64,
    first: Lsn,
    mut asks: Receiver<Ask>,
    transfers: &Transfers,
) {
    let view = may_block(|| reader.view());
    while let Ok(Some(ask)) = abide_clock::timeout(IDLE_MAX, asks.recv()).await {
        let piece = match &view {
            Ok(view) if view.applied().next() < first => {
                let applied = view.applied();
                let reason = format!("only records up to {applied} are applied, and the log begins at {first}");
                return ask.reply.send(unavailable(reason));
            }
            Ok(view) => may_block(|| piece(view, transfer, &ask.after, transfers.piece_bytes)),
            Err(error) => return ask.reply.send(unavailable(error_chain(error))),
        };
        match piece {
            Ok(piece) => {
                let done = piece.done;
                pay_for_piece(&transfers.bandwidth, &piece).await;
                ask.reply.send(answer(Kind::Piece(piece)));
                if done {
                    return;
                }
            }
            Err(error) => {
                let reason = error_chain(&error);
                tracing::error!(reason, "cannot send the state of a partition to another replica");
                return ask.reply.send(unavailable(reason));
            }
        }
    }
}

/// Charges a piece to `bandwidth` and waits as long as the limit requires, but at most for half of [`PIECE_WITHIN`].
///
/// Without that bound, a row of 30 MB at 1 MiB a second would outlast its call, and the transfer would start again
/// forever. `bandwidth` remembers the rest of the wait, which delays the following pieces.
pub(crate) async fn pay_for_piece(bandwidth: &Bandwidth, piece: &StatePiece) {
    let paid = bandwidth.pay(piece.rows.len() as u64);
    let _ = abide_clock::timeout(PIECE_WITHIN / 2, paid).await;
}

fn piece(view: &View<'_>, transfer: u64, after: &Bytes, bytes: usize) -> Result<StatePiece, StoreError> {
    let mut from = after.to_vec();
    // The smallest key after `after`.
    from.push(0);
    let mut rows = BytesMut::new();
    let mut done = true;
    view.scan(&from, END, &mut |key, value| {
        if bytes <= rows.len() {
            done = false;
            return ControlFlow::Break(());
        }
        put_row(&mut rows, key, value);
        ControlFlow::Continue(())
    })?;
    let mut piece = StatePiece {
        transfer,
        applied: view.applied().0,
        rows: rows.freeze(),
        done,
        checksum: 0,
        history: view.history().0,
    };
    piece.checksum = checksum(&piece);
    Ok(piece)
}

/// Appends a row. Keys and values come from records, which are far smaller than 4 GiB.
fn put_row(rows: &mut BytesMut, key: &[u8], value: &[u8]) {
    rows.put_u32(key.len() as u32);
    rows.put_u32(value.len() as u32);
    rows.put_slice(key);
    rows.put_slice(value);
}

fn checksum(piece: &StatePiece) -> u32 {
    let mut head = [0; 17];
    head[..8].copy_from_slice(&piece.transfer.to_be_bytes());
    head[8..16].copy_from_slice(&piece.applied.to_be_bytes());
    head[16] = piece.done.into();
    let mut sum = crc32c::crc32c(&head);
    if piece.history != 0 {
        sum = crc32c::crc32c_append(sum, &piece.history.to_be_bytes());
    }
    crc32c::crc32c_append(sum, &piece.rows)
}

/// Decodes and checks the rows of a piece, whose keys must all be greater than `after`.
pub(crate) fn rows_of(piece: &StatePiece, after: &[u8]) -> Result<Vec<(Bytes, Bytes)>, Malformed> {
    if piece.checksum != checksum(piece) {
        return Err(Malformed("piece of a state: its checksum is wrong"));
    }
    let mut rest = piece.rows.clone();
    let mut rows: Vec<(Bytes, Bytes)> = Vec::new();
    while !rest.is_empty() {
        let row = take_row(&mut rest).ok_or(Malformed("row"))?;
        let last = rows.last().map_or(after, |(key, _)| key);
        if row.0.as_ref() <= last || row.0.first() == Some(&0) {
            return Err(Malformed("row: its key is out of order"));
        }
        rows.push(row);
    }
    if rows.is_empty() && !piece.done {
        return Err(Malformed("piece of a state: it is empty"));
    }
    Ok(rows)
}

fn take_row(rest: &mut Bytes) -> Option<(Bytes, Bytes)> {
    let key = usize::try_from(rest.try_get_u32().ok()?).ok()?;
    let value = usize::try_from(rest.try_get_u32().ok()?).ok()?;
    if rest.len() < key.checked_add(value)? {
        return None;
    }
    Some((rest.split_to(key), rest.split_to(value)))
}

/// The answer of a replica that cannot send its state.
pub(crate) fn unavailable(reason: impl Into<String>) -> Bytes {
    answer(Kind::Unavailable(reason.into()))
}

fn answer(kind: Kind) -> Bytes {
    StateAnswer { kind: Some(kind) }.encode_to_vec().into()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use abide_clock::simulated;
    use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions};
    use futures::FutureExt as _;

    const P: PartitionId = PartitionId(3);

    fn piece_of(rows: &[(&str, &str)], done: bool) -> StatePiece {
        let mut bytes = BytesMut::new();
        for (key, value) in rows {
            put_row(&mut bytes, key.as_bytes(), value.as_bytes());
        }
        let mut piece = StatePiece { transfer: 1, applied: 9, rows: bytes.freeze(), done, checksum: 0, history: 0 };
        piece.checksum = checksum(&piece);
        piece
    }

    fn store(dir: &std::path::Path) -> PartitionStore {
        let stores = PartitionStores::open(dir, StoreOptions::default()).unwrap();
        stores.partition(P).unwrap()
    }

    #[test]
    fn what_does_not_follow_or_was_changed_on_the_way_is_refused() {
        let good = piece_of(&[("b", "1"), ("c", "2")], false);
        assert_eq!(rows_of(&good, b"a").unwrap().len(), 2);
        assert!(rows_of(&good, b"b").is_err());
        let flipped = StatePiece { applied: 8, ..good.clone() };
        assert!(rows_of(&flipped, b"a").is_err());
        assert!(rows_of(&piece_of(&[("c", ""), ("b", "")], true), b"").is_err());
        assert!(rows_of(&piece_of(&[], false), b"").is_err());
        assert!(rows_of(&piece_of(&[], true), b"").unwrap().is_empty());
        assert!(rows_of(&piece_of(&[("\0", "own table")], true), b"").is_err());
        let mut short = good;
        short.rows.truncate(short.rows.len() - 1);
        short.checksum = checksum(&short);
        assert!(rows_of(&short, b"a").is_err());
    }

    #[test]
    fn a_large_row_is_paid_for_before_its_call_ends_and_delays_the_next_pieces() {
        let _clock = simulated::Simulated::begin();
        let bandwidth = Bandwidth::new(1 << 20);
        let large = piece_of(&[("a", &"x".repeat(30 << 20))], false);
        let start = abide_clock::now();
        let mut waits = Vec::new();
        for piece in [large].into_iter().chain(vec![piece_of(&[], false); 6]) {
            let before = abide_clock::now();
            let mut paid = std::pin::pin!(pay_for_piece(&bandwidth, &piece));
            while (&mut paid).now_or_never().is_none() {
                assert!(simulated::advance());
            }
            waits.push(abide_clock::now() - before);
        }
        assert!(waits.iter().all(|wait| *wait < PIECE_WITHIN), "{waits:?}");
        assert_eq!((abide_clock::now() - start).as_secs(), 29);
    }

    #[test]
    fn pieces_carry_every_row_of_one_moment() {
        let dir = tempfile::tempdir().unwrap();
        let mut from = store(dir.path());
        for number in 0..3000_u32 {
            from.put(format!("k{number:05}").into_bytes(), vec![7; 1000]);
        }
        from.set_applied(Lsn(5));
        from.spill().unwrap();
        from.put(&b"k00007"[..], &b"new"[..]);
        from.delete(&b"k00008"[..]);
        from.set_applied(Lsn(6));
        let reader = from.reader();
        let view = reader.view().unwrap();
        // What comes later is not in it.
        from.put(&b"k00009"[..], &b"later"[..]);
        from.set_applied(Lsn(7));

        let dir = tempfile::tempdir().unwrap();
        let mut to = store(dir.path());
        to.begin_load().unwrap();
        let mut after = Bytes::new();
        let mut pieces = 0;
        loop {
            let piece = piece(&view, 1, &after, PIECE_BYTES_MAX).unwrap();
            assert_eq!(piece.applied, 6);
            let rows = rows_of(&piece, &after).unwrap();
            to.load(rows.iter().map(|(key, value)| (&key[..], &value[..]))).unwrap();
            pieces += 1;
            if piece.done {
                break;
            }
            after = rows.last().unwrap().0.clone();
        }
        to.finish_load(Lsn(6), abide_types::Epoch(0)).unwrap();
        assert_eq!(pieces, 3);
        assert_eq!(to.applied(), Lsn(6));
        assert_eq!(to.get(b"k00007").unwrap().unwrap(), &b"new"[..]);
        assert_eq!(to.get(b"k00008").unwrap(), None);
        assert_eq!(to.get(b"k00009").unwrap().unwrap(), vec![7; 1000]);
        let mut count = 0;
        to.scan(b"", END, &mut |_, _| {
            count += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
        assert_eq!(count, 2999);
    }
}
