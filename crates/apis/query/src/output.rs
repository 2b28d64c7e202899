//! Encodes batches of rows as JSON or as an Arrow IPC stream.

mod encoders;

use std::collections::HashMap;
use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::ipc::writer::StreamWriter;
use datafusion::arrow::json::writer::{JsonFormat, Writer, WriterBuilder};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};
use futures::Stream;
use tokio::sync::mpsc;

use self::encoders::Encoders;
use crate::error::QueryError;

/// The most memory that is reserved for the next piece of the output.
const PIECE_BYTES_USUAL: usize = 1 << 20;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `{"rows":[…]}`. As in Restate, a row lacks its null columns, and can have a name twice.
    Json,
    /// Like [`Self::Json`], but each row has each column under a name of its own.
    AllColumns,
    /// An Arrow IPC stream.
    Arrow,
}

/// The encoded result of a query, as a stream. Dropping it cancels the query.
///
/// The stream ends after an error. It can be polled after its end, because encoders of HTTP bodies
/// do that.
#[derive(Debug)]
pub struct Answer {
    first: Option<Bytes>,
    rest: mpsc::Receiver<Result<Bytes, QueryError>>,
}

impl Answer {
    pub(crate) fn new(first: Option<Bytes>, rest: mpsc::Receiver<Result<Bytes, QueryError>>) -> Self {
        Self { first, rest }
    }
}

impl Stream for Answer {
    type Item = Result<Bytes, QueryError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(Ok(first))),
            None => self.rest.poll_recv(cx),
        }
    }
}

/// Names each column that shares its name with another one after its table, such as `a.id`.
pub(crate) fn with_distinct_names(plan: LogicalPlan) -> Result<LogicalPlan, DataFusionError> {
    let columns = plan.schema().columns();
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for column in &columns {
        *counts.entry(&column.name).or_default() += 1;
    }
    if counts.len() == columns.len() {
        return Ok(plan);
    }
    let renamed = columns.iter().map(|column| {
        let value = Expr::Column(column.clone());
        if counts[&*column.name] > 1 { value.alias(column.flat_name()) } else { value }
    });
    Ok(LogicalPlan::Projection(Projection::try_new(renamed.collect(), Arc::new(plan))?))
}

/// Encodes batches one at a time.
pub(crate) enum Encoder {
    Json(Box<Writer<Vec<u8>, Rows>>),
    Arrow(Box<StreamWriter<Vec<u8>>>),
}

impl Encoder {
    pub(crate) fn new(format: Format, schema: &SchemaRef) -> Result<Self, ArrowError> {
        Ok(match format {
            Format::Json | Format::AllColumns => {
                let builder = WriterBuilder::new().with_encoder_factory(Arc::new(Encoders));
                Self::Json(Box::new(builder.with_explicit_nulls(format == Format::AllColumns).build(Vec::new())))
            }
            Format::Arrow => Self::Arrow(Box::new(StreamWriter::try_new(Vec::new(), schema)?)),
        })
    }

    pub(crate) fn write(&mut self, batch: &RecordBatch) -> Result<Bytes, ArrowError> {
        match self {
            Self::Json(writer) => writer.write(batch)?,
            Self::Arrow(writer) => writer.write(batch)?,
        }
        Ok(self.take())
    }

    pub(crate) fn finish(&mut self) -> Result<Bytes, ArrowError> {
        match self {
            Self::Json(writer) => writer.finish()?,
            Self::Arrow(writer) => writer.finish()?,
        }
        Ok(self.take())
    }

    fn take(&mut self) -> Bytes {
        let written = match self {
            Self::Json(writer) => writer.get_mut(),
            Self::Arrow(writer) => writer.get_mut(),
        };
        // The next piece is probably as large.
        let next = Vec::with_capacity(written.len().min(PIECE_BYTES_USUAL));
        Bytes::from(std::mem::replace(written, next))
    }
}

/// `{"rows":[…]}`.
#[derive(Debug, Default)]
pub(crate) struct Rows;

impl JsonFormat for Rows {
    fn start_stream<W: Write>(&self, writer: &mut W) -> Result<(), ArrowError> {
        put(writer, b"{\"rows\":[")
    }

    fn start_row<W: Write>(&self, writer: &mut W, is_first_row: bool) -> Result<(), ArrowError> {
        if is_first_row { Ok(()) } else { put(writer, b",") }
    }

    fn end_stream<W: Write>(&self, writer: &mut W) -> Result<(), ArrowError> {
        put(writer, b"]}")
    }
}

fn put<W: Write>(writer: &mut W, bytes: &[u8]) -> Result<(), ArrowError> {
    let written: io::Result<()> = writer.write_all(bytes);
    Ok(written?)
}
