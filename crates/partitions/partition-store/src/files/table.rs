//! The format of table files, version 6, as in `table/format.cc` of RocksDB.
//!
//! A file is a sequence of blocks and a footer. The last block lists the other blocks with metadata. One of these is
//! the index, which lists the blocks with rows. Each block is followed by `compression(1) checksum(4)`. Numbers are
//! little endian.
//!
//! In a file with [split filters](crate::filters), the index and the filter have two levels: the block that the last
//! block lists is only an index of their parts.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Buf as _;
use prost::decode_length_delimiter;
use prost::encoding::decode_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::encoding::{READ_BYTES, damaged};

/// The footer is `checksum-type(1) marker(4) checksum(4) salt(4) size-of-last-block(4) zeros(24) version(4) magic(8)`.
const FOOTER_BYTES: usize = 53;
/// The marker of version 6 and later.
const MARKER: [u8; 4] = [0x3e, 0, 0x7a, 0];
const VERSION: u32 = 6;
const MAGIC: u64 = 0x88e2_41b7_85f4_cff7;
const TRAILER_BYTES: u64 = 5;
const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 4;
/// LZ4 cannot shrink data by more than this factor. It limits the allocation for a damaged size.
const LZ4_RATIO_MAX: usize = 256;
/// Each key of a row is followed by its sequence number and its type.
const KEY_SUFFIX_BYTES: usize = 8;
/// The beginning of the name of a split filter. The stores split the index of a file together with its filter.
const SPLIT_FILTER: &[u8] = b"partitionedfilter.";

/// A table file whose footer and index are intact.
pub(crate) struct TableFile {
    file: BufReader<File>,
    /// The offset of the next sequential read of `file`.
    position: u64,
    length: u64,
    /// A number from the footer. The checksum of each block depends on it and on the offset of the block.
    salt: u32,
    /// The blocks with rows, in order.
    row_blocks: Vec<Extent>,
    /// The filter, the properties and the index.
    other_blocks: Vec<Extent>,
    /// The block that lists the parts of the filter, if that is split.
    split_filter: Option<Extent>,
}

/// A version of a row, which can be outdated or a deletion.
pub(crate) struct Row {
    pub key: Vec<u8>,
    /// The value, or the reference to a blob.
    pub value: Vec<u8>,
}

/// The offset and the size of a block, without its trailer.
#[derive(Debug, Clone, Copy, Default)]
struct Extent {
    offset: u64,
    size: u64,
}

struct Block {
    stored: Vec<u8>,
    compression: u8,
    is_intact: bool,
}

impl TableFile {
    /// Reads the footer and the index.
    ///
    /// # Errors
    /// The footer or the index is damaged. For an earlier version of the format, the kind of the error is
    /// `Unsupported`.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let (salt, last_block) = read_footer(&file, length)?;
        let mut table = Self {
            file: BufReader::with_capacity(READ_BYTES, file),
            position: 0,
            length,
            salt,
            row_blocks: Vec::new(),
            other_blocks: Vec::new(),
            split_filter: None,
        };
        let invalid = |extent: Extent| damaged("the block", extent.offset);
        let mut index = None;
        for Row { key, value } in entries(&table.intact_content(last_block)?) {
            let extent = take_extent(&mut &value[..]).ok_or_else(|| invalid(last_block))?;
            table.other_blocks.push(extent);
            index = index.or((key == b"rocksdb.index").then_some(extent));
            table.split_filter = table.split_filter.or(key.starts_with(SPLIT_FILTER).then_some(extent));
        }
        let index = index.ok_or_else(|| invalid(last_block))?;
        let indexes = if table.split_filter.is_some() { table.listed_by(index)? } else { vec![index] };
        for index in indexes {
            let blocks = table.listed_by(index)?;
            table.row_blocks.extend(blocks);
        }
        Ok(table)
    }

    /// Verifies the checksums of all blocks. `throttle` receives the size of each block.
    pub(super) fn check(&mut self, throttle: &mut dyn FnMut(u64)) -> io::Result<()> {
        // Only the check reads the filter, so that a salvage can list the rows of a file whose filter is damaged.
        let filter_parts = self.split_filter.map(|filter| self.listed_by(filter)).transpose()?.unwrap_or_default();
        for extent in [&self.row_blocks[..], &filter_parts, &self.other_blocks].concat() {
            if !self.read(extent)?.is_intact {
                return Err(damaged("the block", extent.offset));
            }
            throttle(extent.size);
        }
        Ok(())
    }

    /// The number of blocks with rows.
    pub(crate) fn block_count(&self) -> usize {
        self.row_blocks.len()
    }

    /// The rows of a block, and whether the block is intact. If it is damaged, rows can be missing or garbled.
    pub(crate) fn rows(&mut self, block: usize) -> io::Result<(Vec<Row>, bool)> {
        let block = self.read(self.row_blocks[block])?;
        let is_intact = block.is_intact;
        let mut rows = entries(&block.content().unwrap_or_default());
        for Row { key, .. } in &mut rows {
            key.truncate(key.len().saturating_sub(KEY_SUFFIX_BYTES));
        }
        Ok((rows, is_intact))
    }

    /// The blocks that an index lists.
    fn listed_by(&mut self, index: Extent) -> io::Result<Vec<Extent>> {
        indexed_blocks(&self.intact_content(index)?).ok_or_else(|| damaged("the block", index.offset))
    }

    fn intact_content(&mut self, extent: Extent) -> io::Result<Vec<u8>> {
        let block = Some(self.read(extent)?).filter(|block| block.is_intact);
        block.and_then(Block::content).ok_or_else(|| damaged("the block", extent.offset))
    }

    fn read(&mut self, Extent { offset, size }: Extent) -> io::Result<Block> {
        if self.length < offset.saturating_add(size).saturating_add(TRAILER_BYTES) {
            return Err(damaged("the block", offset));
        }
        let mut stored = vec![0; (size + TRAILER_BYTES) as usize];
        if offset == self.position {
            // If this read fails, the position is unknown. All later reads then use explicit offsets.
            self.position = u64::MAX;
            self.file.read_exact(&mut stored)?;
            self.position = offset + size + TRAILER_BYTES;
        } else {
            self.file.get_ref().read_exact_at(&mut stored, offset)?;
        }
        let (covered, mut expected) = stored.split_at(size as usize + 1);
        let is_intact = expected.get_u32_le() == checksum(covered, self.salt, offset);
        let compression = stored[size as usize];
        stored.truncate(size as usize);
        Ok(Block { stored, compression, is_intact })
    }
}

impl Block {
    /// Returns the decompressed content of the block, or `None` if it cannot be decompressed.
    fn content(self) -> Option<Vec<u8>> {
        match self.compression {
            UNCOMPRESSED => Some(self.stored),
            LZ4 => {
                let mut compressed = &self.stored[..];
                let size = decode_length_delimiter(&mut compressed).ok()?;
                let mut content = vec![0; size.min(compressed.len() * LZ4_RATIO_MAX)];
                let written = lz4_flex::block::decompress_into(compressed, &mut content).ok()?;
                (written == size).then_some(content)
            }
            _ => None,
        }
    }
}

/// Verifies the footer, and returns the salt and the extent of the last block.
fn read_footer(file: &File, length: u64) -> io::Result<(u32, Extent)> {
    let offset = length.saturating_sub(FOOTER_BYTES as u64);
    let mut footer = [0; FOOTER_BYTES];
    file.read_exact_at(&mut footer, offset)?;
    let version = (&footer[41..]).get_u32_le();
    let magic = (&footer[45..]).get_u64_le();
    if magic == MAGIC && version < VERSION && footer[1..5] != MARKER {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let mut fields = &footer[5..];
    let expected = fields.get_u32_le();
    let salt = fields.get_u32_le();
    let size = u64::from(fields.get_u32_le());
    footer[5..9].fill(0);
    match offset.checked_sub(size + TRAILER_BYTES) {
        Some(start) if expected == checksum(&footer, salt, offset) => Ok((salt, Extent { offset: start, size })),
        _ => Err(damaged("the footer", offset)),
    }
}

/// RocksDB's checksum `kXXH3`, which the stores use by default, of the bytes at `offset`.
fn checksum(bytes: &[u8], salt: u32, offset: u64) -> u32 {
    let Some((last, others)) = bytes.split_last() else {
        return 0;
    };
    let hash = xxh3_64(others) as u32 ^ u32::from(*last).wrapping_mul(0x6b90_83d9);
    hash.wrapping_add(salt ^ (offset as u32).wrapping_add((offset >> 32) as u32))
}

/// Splits a block into *runs*, which RocksDB calls restart intervals. Each key shares a prefix with the previous one,
/// except for the first key of a run. The block ends with the offsets of the runs and their number. If these are
/// damaged, the whole block counts as one run.
fn runs(block: &[u8]) -> Vec<&[u8]> {
    let split = || {
        let (rest, count) = block.split_last_chunk()?;
        // The highest four bits are flags.
        let count = (u32::from_le_bytes(*count) & 0x0fff_ffff) as usize;
        let (entries, starts) = rest.split_at(rest.len().checked_sub(count * 4)?);
        let starts = starts.as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes) as usize);
        let ends = starts.clone().skip(1).chain([entries.len()]);
        starts.zip(ends).map(|(start, end)| entries.get(start..end)).collect::<Option<Vec<_>>>()
    };
    split().unwrap_or_else(|| vec![block])
}

/// The keys and values of a block. A run ends at its first invalid entry.
fn entries(block: &[u8]) -> Vec<Row> {
    let mut rows = Vec::new();
    for mut run in runs(block) {
        let mut key = Vec::new();
        while let Some(value) = take_entry(&mut run, &mut key) {
            let key = key.clone();
            let value = value.to_vec();
            rows.push(Row { key, value });
        }
    }
    rows
}

/// Removes the entry `shared-size own-size value-size own-part value` from the front of `run`, and returns its value.
/// `key` changes from the previous key to that of the entry. Returns `None` if there is no valid entry.
fn take_entry<'a>(run: &mut &'a [u8], key: &mut Vec<u8>) -> Option<&'a [u8]> {
    let mut size = || decode_length_delimiter(&mut *run).ok();
    let shared = size()?;
    let own = size()?;
    let value = size()?;
    key.truncate(shared);
    key.extend_from_slice(run.split_off(..own)?);
    run.split_off(..value)
}

/// Returns the extents of the blocks that an index lists, or `None` if the index is invalid.
///
/// An entry is `shared-size own-size own-part`, followed by an extent. If the key shares a prefix with the previous
/// one, the entry stores only the difference to the size of the previous block.
fn indexed_blocks(index: &[u8]) -> Option<Vec<Extent>> {
    let mut blocks = Vec::<Extent>::new();
    for mut run in runs(index) {
        while !run.is_empty() {
            let shared = decode_varint(&mut run).ok()?;
            let own = decode_length_delimiter(&mut run).ok()?;
            run.split_off(..own)?;
            if shared == 0 {
                blocks.push(take_extent(&mut run)?);
                continue;
            }
            let previous = blocks.last()?;
            let zigzag = decode_varint(&mut run).ok()?;
            let difference = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
            blocks.push(Extent {
                offset: previous.offset + previous.size + TRAILER_BYTES,
                size: previous.size.checked_add_signed(difference)?,
            });
        }
    }
    Some(blocks)
}

fn take_extent(bytes: &mut &[u8]) -> Option<Extent> {
    Some(Extent { offset: decode_varint(bytes).ok()?, size: decode_varint(bytes).ok()? })
}

#[cfg(test)]
mod tests {
    use rocksdb::{BlockBasedOptions, DBCompressionType, Options, SstFileWriter};

    use super::*;

    /// Only the lower levels of a large store are compressed, so this writes such a file directly.
    fn write_compressed(path: &Path, keys: &[Vec<u8>], version: i32) {
        let mut table = BlockBasedOptions::default();
        let mut options = Options::default();
        table.set_format_version(version);
        table.set_block_size(2 << 10);
        table.set_index_block_restart_interval(16);
        options.set_block_based_table_factory(&table);
        options.set_compression_type(DBCompressionType::Lz4);
        let mut writer = SstFileWriter::create(&options);
        writer.open(path).expect("a new file");
        for (key, size) in keys.iter().zip((100..400).step_by(7).cycle()) {
            writer.put(key, vec![7; size]).expect("the keys are sorted");
        }
        writer.finish().expect("the disk has room");
    }

    #[test]
    fn a_compressed_file_is_checked_and_its_keys_are_listed() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("000001.sst");
        let keys = (0..5_000).map(|number| format!("a long key with the number {number:05}").into_bytes());
        let keys: Vec<_> = keys.collect();
        write_compressed(&path, &keys, 6);
        let mut table = TableFile::open(&path).expect("an intact file");
        assert!(table.length < 5_000 * 100, "the values are compressed");
        table.check(&mut |_| ()).expect("an intact file");
        let rows = (0..table.block_count()).flat_map(|block| table.rows(block).expect("a block").0);
        assert_eq!(Vec::from_iter(rows.map(|row| row.key)), keys);

        write_compressed(&path, &keys, 5);
        let error = TableFile::open(&path).err().map(|error| error.kind());
        assert_eq!(error, Some(io::ErrorKind::Unsupported), "this is not damage");
    }
}
