//! A database in memory that behaves like RocksDB without its own log: a crash keeps the writes up to
//! some point since the last flush.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use abide_log::BoxFuture;
use abide_log_server::{Database, DatabaseError, Entry, Visitor};
use parking_lot::Mutex;
use rocksdb::WriteBatch;

use crate::process::Process;
use crate::random::Random;

/// The entries of a database.
pub(crate) type Rows = BTreeMap<Box<[u8]>, Box<[u8]>>;

/// The content of a database. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Tables(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// What the process sees. Shared, so that a scan does not hold the lock.
    rows: Arc<Rows>,
    durable: Rows,
    /// Applied to `rows`, but not to `durable`.
    unflushed: Vec<WriteBatch>,
}

impl Tables {
    /// Tables of their own with the flushed rows.
    pub(crate) fn copy(&self) -> Self {
        let durable = self.0.lock().durable.clone();
        Self(Arc::new(Mutex::new(State { rows: Arc::new(durable.clone()), durable, unflushed: Vec::new() })))
    }

    /// Loses the last unflushed batches. The database may have flushed some on its own.
    pub(crate) fn crash(&self, random: &Random) {
        let mut state = self.0.lock();
        let kept = if random.chance(0.5) { 0 } else { random.index(state.unflushed.len() + 1) };
        state.flush(kept);
        state.unflushed.clear();
        state.rows = Arc::new(state.durable.clone());
    }
}

impl State {
    fn flush(&mut self, batches: usize) {
        for batch in self.unflushed.drain(..batches) {
            apply(&mut self.durable, &batch);
        }
    }
}

/// Returns when a disk sync is complete.
type Sync = Box<dyn Fn() -> BoxFuture<'static, io::Result<()>> + Send + std::marker::Sync>;

/// A database that a process has opened.
pub(crate) struct Open {
    tables: Tables,
    process: Process,
    sync: Sync,
}

impl Open {
    pub(crate) fn new(tables: Tables, process: Process, sync: Sync) -> Self {
        Self { tables, process, sync }
    }

    fn rows(&self) -> Result<Arc<Rows>, DatabaseError> {
        self.check()?;
        Ok(self.tables.0.lock().rows.clone())
    }

    fn check(&self) -> Result<(), DatabaseError> {
        if self.process.is_alive() { Ok(()) } else { Err("the process was killed".into()) }
    }
}

impl Database for Open {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DatabaseError> {
        Ok(self.rows()?.get(key).map(|value| value.to_vec()))
    }

    fn write(&self, batch: WriteBatch) -> Result<(), DatabaseError> {
        self.check()?;
        let mut state = self.tables.0.lock();
        apply(Arc::make_mut(&mut state.rows), &batch);
        state.unflushed.push(batch);
        Ok(())
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), DatabaseError>> {
        Box::pin(async {
            self.check()?;
            let batches = self.tables.0.lock().unflushed.len();
            (self.sync)().await?;
            self.tables.0.lock().flush(batches);
            Ok(())
        })
    }

    fn scan(&self, from: &[u8], until: &[u8], visit: &mut Visitor<'_>) -> Result<(), DatabaseError> {
        let rows = self.rows()?;
        if until <= from {
            return Ok(());
        }
        for (key, value) in rows.range::<[u8], _>((Included(from), Excluded(until))) {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn last_until(&self, key: &[u8]) -> Result<Option<Entry>, DatabaseError> {
        let rows = self.rows()?;
        let last = rows.range::<[u8], _>((Unbounded, Included(key))).next_back();
        Ok(last.map(|(key, value)| (key.clone(), value.clone())))
    }

    fn property(&self, _: &str) -> Option<u64> {
        None
    }

    fn compact(&self) {}
}

/// Applies a batch in RocksDB's encoding: a sequence number (8 bytes), a count (4 bytes), and the
/// changes.
pub(crate) fn apply(rows: &mut Rows, batch: &WriteBatch) {
    const DELETE: u8 = 0;
    const PUT: u8 = 1;
    const DELETE_RANGE: u8 = 15;
    let mut rest = batch.data().get(12..).unwrap_or_default();
    while let Some((kind, tail)) = rest.split_first() {
        rest = tail;
        let key: Box<[u8]> = slice(&mut rest).into();
        match *kind {
            PUT => drop(rows.insert(key, slice(&mut rest).into())),
            DELETE => drop(rows.remove(&key)),
            DELETE_RANGE => {
                let end = slice(&mut rest);
                let range = (Included(&*key), Excluded(end.max(&*key)));
                let deleted = rows.range::<[u8], _>(range);
                let deleted: Vec<_> = deleted.map(|(key, _)| key.clone()).collect();
                for key in deleted {
                    rows.remove(&key);
                }
            }
            kind => panic!("the simulated database does not support the write of kind {kind}"),
        }
    }
}

/// Reads a length in RocksDB's variable encoding, and as many bytes.
fn slice<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let mut length = 0;
    let mut shift = 0;
    while let Some((byte, tail)) = rest.split_first() {
        *rest = tail;
        length |= usize::from(byte & 0x7f) << shift;
        shift += 7;
        if byte & 0x80 == 0 {
            break;
        }
    }
    let (slice, tail) = rest.split_at(length);
    *rest = tail;
    slice
}
