//! Reads one page of a scan from the store. Start at [`read_page`].
//!
//! All rows of a page are copied into one buffer, of which the result has slices.

#![allow(clippy::result_large_err, reason = "an error is the answer itself, made once a request")]

use std::ops::{ControlFlow, Range};

use abide_partition_client::protocol::Response;
use abide_partition_client::scan::{ScanPage, ScanRequest, ScanRow};
use abide_partition_store::PartitionReader;
use abide_state_machine::StoreError;
use abide_state_machine::keys::{self, Table};
use abide_types::error_chain;
use bytes::Bytes;

use super::indexes::{self, Sample};
use super::selection::{Selected, select};
use super::unpacked::{self, CHANGED_ROWS_MAX};
use super::whole::WholeRows;

/// Rows that are examined for one page.
const EXAMINED_ROWS_MAX: usize = 16 * 1024;
/// The maximum number of rows in a page, even if the request asks for more.
const ROWS_MAX: usize = 4096;
/// After this many rows, a page probably becomes full.
const FEW_ROWS: usize = 128;
/// The maximum size of a page, even if the request asks for more. The last row may exceed it.
pub(super) const BYTES_MAX: usize = 4 << 20;

/// Reads the first rows of a request. Blocks.
pub(super) fn read_page(reader: &PartitionReader, request: &ScanRequest) -> Result<ScanPage, Response> {
    let mut page = Page::new(reader, request);
    let read = page.add_ranges().map_err(|error| error_chain(&error));
    let damage = page.damage.take();
    read.and(damage.map_or(Ok(()), Err)).map_err(Response::Unreadable)?;
    Ok(page.finish())
}

/// A page that is being read.
struct Page<'a> {
    reader: &'a PartitionReader,
    request: &'a ScanRequest,
    whole: WholeRows<'a>,
    buffer: Vec<u8>,
    rows: Vec<BufferedRow>,
    examined: usize,
    /// The key at which the next page starts.
    next: Option<Bytes>,
    /// Why a row cannot be read. It ends the page.
    damage: Option<String>,
}

struct BufferedRow {
    key: Range<usize>,
    value: Range<usize>,
    omitted_bytes: u64,
}

impl<'a> Page<'a> {
    fn new(reader: &'a PartitionReader, request: &'a ScanRequest) -> Self {
        let whole = WholeRows::new(reader, request.value_bytes_max);
        Self { reader, request, whole, buffer: Vec::new(), rows: Vec::new(), examined: 0, next: None, damage: None }
    }

    fn add_ranges(&mut self) -> Result<(), StoreError> {
        let are_single = |one: &Range<Bytes>, other: &Range<Bytes>| is_one_invocation(one) && is_one_invocation(other);
        let groups = self.request.ranges.chunk_by(are_single);
        for ranges in groups.flat_map(|ranges| ranges.chunks(CHANGED_ROWS_MAX)) {
            match ranges {
                [range] if !is_one_invocation(range) => self.add_range(range.clone())?,
                _ => self.add_rows(&Vec::from_iter(ranges.iter().map(|range| range.start.clone())))?,
            }
            if self.has_ended() {
                break;
            }
        }
        Ok(())
    }

    fn add_rows(&mut self, keys: &[Bytes]) -> Result<(), StoreError> {
        self.reader.rows(keys, &mut |key, value| self.add(key, value))
    }

    fn add_range(&mut self, mut range: Range<Bytes>) -> Result<(), StoreError> {
        if let Some(mut sample) = Sample::of(self.request, &range) {
            let Some(rest) = self.add_sample(&range, &mut sample)? else {
                return Ok(());
            };
            range.start = rest;
            if sample.is_sparse()
                && let Some(found) = indexes::find(self.reader, self.request, &range)?
            {
                self.add_rows(&found.keys)?;
                self.next = self.next.take().or(found.next);
                return Ok(());
            }
        }
        let end = unpacked::scan(self.reader, &range, CHANGED_ROWS_MAX, |key, value| self.add(key, value))?;
        self.next = self.next.take().or(end);
        Ok(())
    }

    /// Adds the first rows of a range, and counts them in `sample`. Returns the key of the next row, unless the range
    /// or the page has ended.
    fn add_sample(&mut self, range: &Range<Bytes>, sample: &mut Sample) -> Result<Option<Bytes>, StoreError> {
        let mut rest = None;
        let end = unpacked::scan(self.reader, range, Sample::ROWS, |key, value| {
            if sample.is_complete() {
                rest = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            sample.add(value);
            self.add(key, value)
        })?;
        Ok(rest.or(end))
    }

    /// Adds a row if the request selects it. Breaks if the page has ended before this row.
    fn add(&mut self, key: &[u8], value: &[u8]) -> ControlFlow<()> {
        if self.is_full() {
            self.next = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        self.examined += 1;
        match self.add_selected(key, value) {
            Ok(()) => ControlFlow::Continue(()),
            Err(damage) => {
                self.damage = Some(damage);
                ControlFlow::Break(())
            }
        }
    }

    fn add_selected(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        match select(self.request, key, value)? {
            Selected::No => {}
            Selected::AsStored => self.push(key, value, 0),
            Selected::WithoutValue => self.push(key, &[], value.len() as u64),
            Selected::Shortened(value) => self.push(key, &value, 0),
            Selected::WithSharedValue => {
                let shown = self.whole.of(key, Bytes::copy_from_slice(value)).map_err(|error| error_chain(&error))?;
                if let Some(shown) = shown {
                    self.push(key, &shown.value, shown.omitted_bytes);
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, key: &[u8], value: &[u8], omitted_bytes: u64) {
        // Growing step by step would copy the rows several times, but most lookups end with few.
        if self.rows.len() == FEW_ROWS {
            let rows = self.request.rows_max.min(ROWS_MAX);
            self.rows.reserve(rows);
            self.buffer.reserve((self.buffer.len() / FEW_ROWS * rows).min(self.request.bytes_max).min(BYTES_MAX));
        }
        let mut append = |bytes: &[u8]| {
            let start = self.buffer.len();
            self.buffer.extend_from_slice(bytes);
            start..self.buffer.len()
        };
        let key = append(key);
        let value = append(value);
        self.rows.push(BufferedRow { key, value, omitted_bytes });
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= self.request.rows_max.clamp(1, ROWS_MAX)
            || self.buffer.len() >= self.request.bytes_max.clamp(1, BYTES_MAX)
            || self.examined >= EXAMINED_ROWS_MAX
    }

    fn has_ended(&self) -> bool {
        self.next.is_some() || self.damage.is_some()
    }

    fn finish(self) -> ScanPage {
        let buffer = Bytes::from(self.buffer);
        let row = |row: BufferedRow| ScanRow {
            key: buffer.slice(row.key),
            value: buffer.slice(row.value),
            omitted_bytes: row.omitted_bytes,
            attempt: None,
            last_heartbeat_at: None,
        };
        ScanPage { rows: self.rows.into_iter().map(row).collect(), next: self.next }
    }
}

/// Whether a range is that of one invocation's row. A lookup finds that faster than a scan, because it can use the
/// filters of the files.
fn is_one_invocation(range: &Range<Bytes>) -> bool {
    range.start.first() == Some(&(Table::Invocation as u8))
        && keys::parse_invocation(&range.start).is_some()
        && range.start < range.end
        && range.end <= keys::prefix_end(&range.start)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
