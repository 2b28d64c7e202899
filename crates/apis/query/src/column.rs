//! Columns of tables: name, type, and a function that reads the value from a row.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::Arc;

use abide_types::{InvocationId, Timestamp};
use datafusion::arrow::array::{
    ArrayRef, BooleanBuilder, DurationMillisecondBuilder, LargeBinaryBuilder, LargeStringBuilder, ListBuilder,
    RecordBatch, RecordBatchOptions, TimestampMillisecondBuilder, UInt32Builder, UInt64Builder,
};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use datafusion::common::{DataFusionError, Result};

/// The time zone of all timestamps.
pub(crate) const ZONE: &str = "+00:00";
/// The latest time in a column, 2262-01-01. Expressions such as `x - now()` and `date_trunc` compute
/// with nanoseconds, which overflow in that year, and one such row would fail the whole query.
pub(crate) const MAX_TIME_MS: u64 = 9_214_646_400_000;
/// The longest duration in a column, 200 years, for the same reason.
const MAX_DURATION_MS: u64 = 200 * 365 * 86_400_000;
/// The most memory that an array reserves because its first cell is large.
const RESERVED_BYTES_MAX: usize = 256 << 10;

/// The type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ty {
    Text,
    Bytes,
    U32,
    U64,
    Bool,
    Time,
    Duration,
    U32s,
    Texts,
}

impl Ty {
    fn data_type(self) -> DataType {
        let list = |item| DataType::List(Arc::new(Field::new_list_field(item, true)));
        match self {
            Self::Text => DataType::LargeUtf8,
            Self::Bytes => DataType::LargeBinary,
            Self::U32 => DataType::UInt32,
            Self::U64 => DataType::UInt64,
            Self::Bool => DataType::Boolean,
            Self::Time => DataType::Timestamp(TimeUnit::Millisecond, Some(ZONE.into())),
            Self::Duration => DataType::Duration(TimeUnit::Millisecond),
            Self::U32s => list(DataType::UInt32),
            Self::Texts => list(DataType::LargeUtf8),
        }
    }
}

/// The value of a column in one row. A value of the wrong type becomes null.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Cell<'a> {
    Null,
    Text(Cow<'a, str>),
    Bytes(&'a [u8]),
    Number(u64),
    Bool(bool),
    Numbers(Vec<u32>),
    Texts(Vec<String>),
    /// Becomes one text, without an allocation.
    Joined(&'a str, &'a str),
    /// Becomes a text. Consecutive rows with the same id encode it once.
    Id(InvocationId),
    /// The row cannot be decoded, which fails the query with this message.
    Damaged(&'a str),
}

/// One column of rows `R`.
pub(crate) struct Column<R: 'static> {
    pub(crate) name: &'static str,
    pub(crate) ty: Ty,
    pub(crate) nullable: bool,
    /// Whether it needs information that only the partition's leader has.
    pub(crate) live: bool,
    /// The memory that a cell needs until it is sent, as a multiple of the size of its row's value. Zero if it shows no
    /// large value, so that scans can leave these out.
    pub(crate) value_copies: usize,
    pub(crate) cell: for<'a> fn(&'a R) -> Cell<'a>,
}

impl<R> Column<R> {
    pub(crate) const fn new(name: &'static str, ty: Ty, cell: for<'a> fn(&'a R) -> Cell<'a>) -> Self {
        Self { name, ty, nullable: true, live: false, value_copies: 0, cell }
    }

    /// A column that needs information that only the partition's leader has.
    pub(crate) const fn live(name: &'static str, ty: Ty, cell: for<'a> fn(&'a R) -> Cell<'a>) -> Self {
        Self { live: true, ..Self::new(name, ty, cell) }
    }

    pub(crate) const fn reading_values(mut self) -> Self {
        self.value_copies = match self.ty {
            // JSON has two digits for each byte.
            Ty::Bytes => 3,
            _ => 1,
        };
        self
    }

    /// Like [`Self::reading_values`], for a text that has a decimal number and a comma for each byte.
    pub(crate) const fn listing_bytes(self) -> Self {
        Self { value_copies: 4, ..self.reading_values() }
    }

    pub(crate) const fn not_null(mut self) -> Self {
        self.nullable = false;
        self
    }

    /// A column that exists for compatibility and is always null.
    pub(crate) const fn null(name: &'static str, ty: Ty) -> Self {
        Self::new(name, ty, |_| Cell::Null)
    }
}

/// The Arrow schema of a table.
pub(crate) fn schema_of<R>(columns: &[Column<R>]) -> SchemaRef {
    let field = |column: &Column<R>| Field::new(column.name, column.ty.data_type(), column.nullable);
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}

/// Converts rows to a batch of the columns at `projection`. `schema` describes these columns.
pub(crate) fn batch<R>(
    schema: &SchemaRef,
    columns: &[Column<R>],
    projection: &[usize],
    rows: &[R],
) -> Result<RecordBatch> {
    let arrays = projection.iter().map(|index| array(&columns[*index], rows)).collect::<Result<_>>()?;
    // `COUNT(*)` reads no columns, so the number of rows must be set.
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    Ok(RecordBatch::try_new_with_options(schema.clone(), arrays, &options)?)
}

fn array<R>(column: &Column<R>, rows: &[R]) -> Result<ArrayRef> {
    let count = rows.len();
    let cells = rows.iter().map(column.cell);
    let first_bytes = rows.first().map_or(0, |row| (column.cell)(row).bytes());
    let bytes = first_bytes.saturating_mul(count).min(RESERVED_BYTES_MAX);
    macro_rules! build {
        ($builder:expr, $($pattern:pat => $value:expr),+) => {{
            let mut builder = $builder;
            // Most columns of most rows are null, and a run of nulls costs as much as one.
            let mut nulls = 0;
            for cell in cells {
                match cell {
                    $($pattern => {
                        if nulls > 0 {
                            builder.append_nulls(std::mem::take(&mut nulls));
                        }
                        builder.append_value($value);
                    })+
                    Cell::Damaged(message) => return Err(DataFusionError::External(message.into())),
                    _ => nulls += 1,
                }
            }
            if nulls > 0 {
                builder.append_nulls(nulls);
            }
            Ok(Arc::new(builder.finish()))
        }};
    }
    let mut last_id = LastId::default();
    let mut joined = Joined::default();
    match column.ty {
        Ty::Text => build!(LargeStringBuilder::with_capacity(count, bytes),
            Cell::Text(text) => text,
            Cell::Joined(start, end) => joined.of(start, end),
            Cell::Id(id) => last_id.text_of(id)),
        Ty::Bytes => build!(LargeBinaryBuilder::with_capacity(count, bytes), Cell::Bytes(bytes) => bytes),
        Ty::U32 => build!(UInt32Builder::with_capacity(count),
            Cell::Number(number) => u32::try_from(number).unwrap_or(u32::MAX)),
        Ty::U64 => build!(UInt64Builder::with_capacity(count), Cell::Number(number) => number),
        Ty::Bool => build!(BooleanBuilder::with_capacity(count), Cell::Bool(is) => is),
        Ty::Time => build!(TimestampMillisecondBuilder::with_capacity(count).with_timezone(ZONE),
            Cell::Number(millis) => millis.min(MAX_TIME_MS).cast_signed()),
        Ty::Duration => build!(DurationMillisecondBuilder::with_capacity(count),
            Cell::Number(millis) => millis.min(MAX_DURATION_MS).cast_signed()),
        Ty::U32s => build!(ListBuilder::new(UInt32Builder::new()),
            Cell::Numbers(numbers) => numbers.into_iter().map(Some)),
        Ty::Texts => build!(ListBuilder::new(LargeStringBuilder::new()),
            Cell::Texts(texts) => texts.into_iter().map(Some)),
    }
}

impl Cell<'_> {
    /// Its size in an array of texts or bytes.
    fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Joined(start, end) => start.len() + end.len(),
            Self::Id(id) => id.to_string().len(),
            _ => 0,
        }
    }
}

/// A buffer for joining texts.
#[derive(Default)]
struct Joined(String);

impl Joined {
    fn of(&mut self, start: &str, end: &str) -> &str {
        self.0.clear();
        self.0.push_str(start);
        self.0.push_str(end);
        &self.0
    }
}

/// The last id of a column, and its text.
#[derive(Default)]
struct LastId {
    id: Option<InvocationId>,
    text: String,
}

impl LastId {
    fn text_of(&mut self, id: InvocationId) -> &str {
        if self.id.replace(id) != Some(id) {
            self.text.clear();
            write!(self.text, "{id}").expect("a string grows");
        }
        &self.text
    }
}

impl From<InvocationId> for Cell<'_> {
    fn from(id: InvocationId) -> Self {
        Self::Id(id)
    }
}

impl<'a> From<Cow<'a, str>> for Cell<'a> {
    fn from(text: Cow<'a, str>) -> Self {
        Self::Text(text)
    }
}

impl<'a> From<&'a str> for Cell<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }
}

impl<'a> From<&'a String> for Cell<'a> {
    fn from(text: &'a String) -> Self {
        Self::Text(Cow::Borrowed(text))
    }
}

impl From<String> for Cell<'_> {
    fn from(text: String) -> Self {
        Self::Text(Cow::Owned(text))
    }
}

impl<'a> From<&'a [u8]> for Cell<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self::Bytes(bytes)
    }
}

impl From<u32> for Cell<'_> {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<u64> for Cell<'_> {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<bool> for Cell<'_> {
    fn from(is: bool) -> Self {
        Self::Bool(is)
    }
}

impl From<Timestamp> for Cell<'_> {
    fn from(at: Timestamp) -> Self {
        Self::Number(at.0)
    }
}

impl From<Vec<u32>> for Cell<'_> {
    fn from(numbers: Vec<u32>) -> Self {
        Self::Numbers(numbers)
    }
}

impl From<Vec<String>> for Cell<'_> {
    fn from(texts: Vec<String>) -> Self {
        Self::Texts(texts)
    }
}

impl<'a, T: Into<Cell<'a>>> From<Option<T>> for Cell<'a> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// A timestamp in milliseconds; 0 becomes null.
pub(crate) fn at(millis: u64) -> Cell<'static> {
    match millis {
        0 => Cell::Null,
        millis => Cell::Number(millis),
    }
}
