//! Implements tables for the SQL engine: [`PartitionTable`] scans partitions, [`LocalTable`] reads
//! all its rows at once.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use abide_partition_client::PartitionClient;
use abide_partition_client::scan::{ScanPage, ScanRequest};
use abide_schema::Schema;
use abide_state_machine::keys::Table;
use abide_types::PartitionId;
use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::future::BoxFuture;
use futures::stream;

use crate::column::{Column, batch, schema_of};
use crate::counts;
use crate::guard::{self, Gate, Guard};
use crate::indexes;
use crate::lookup::{Lookup, PartitionRows, ScanPlan, value_bytes_max};
use crate::source::Sources;

/// Tables by name.
pub(crate) type Tables = BTreeMap<&'static str, Arc<dyn TableProvider>>;

/// The error of a table that contains a malformed row.
pub(crate) fn malformed(what: &str) -> String {
    format!("cannot decode a stored {what}")
}

/// Maximum number of rows per page.
pub(crate) const PAGE_ROWS: usize = 1024;
/// Approximate maximum size of a page.
pub(crate) const PAGE_BYTES: usize = 1 << 20;
/// Maximum number of key ranges per request.
const PAGE_RANGES: usize = 256;

/// Converts stored rows to rows of a table.
pub(crate) type ReadRows<R> = fn(ScanPage, &Arc<Schema>) -> Result<Vec<R>, String>;

/// The definition of a table whose rows are stored in partitions.
pub(crate) struct Definition<R: 'static> {
    pub(crate) lookup: Lookup,
    pub(crate) columns: Vec<Column<R>>,
    pub(crate) read: ReadRows<R>,
    pub(crate) guard: Guard<R>,
    pub(crate) is_view: bool,
}

/// A table whose rows are stored in partitions.
pub(crate) struct PartitionTable<R: 'static> {
    schema: SchemaRef,
    definition: Arc<Definition<R>>,
    sources: Sources,
    shortcut: Option<Shortcut<R>>,
}

/// A cheaper way to read rows, for queries that use only these columns.
pub(crate) struct Shortcut<R> {
    pub(crate) columns: &'static [&'static str],
    pub(crate) read: ReadRows<R>,
}

impl<R> PartitionTable<R> {
    pub(crate) fn new(definition: Definition<R>, sources: Sources) -> Self {
        Self { schema: schema_of(&definition.columns), definition: Arc::new(definition), sources, shortcut: None }
    }

    pub(crate) fn with_shortcut(self, shortcut: Shortcut<R>) -> Self {
        Self { shortcut: Some(shortcut), ..self }
    }
}

impl<R> fmt::Debug for PartitionTable<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartitionTable({:?})", self.definition.lookup.table)
    }
}

#[async_trait]
impl<R: Send + Sync + 'static> TableProvider for PartitionTable<R> {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        if self.definition.is_view { TableType::View } else { TableType::Base }
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        // Filters limit what is scanned, and the engine applies them to the returned rows.
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let count = self.sources.partitions.partition_count();
        let visible = guard::visible(state.config())?;
        self.definition.guard.check(&visible)?;
        let mut plan = self.definition.lookup.plan(filters, count)?;
        self.definition.lookup.narrow(&mut plan, &visible);
        if self.definition.lookup.table == Table::Invocation {
            indexes::narrow_to_keys(&mut plan, filters, &self.sources.partitions).await?;
        }
        let projection = projection.map_or_else(|| (0..self.definition.columns.len()).collect(), Vec::from);
        let schema = Arc::new(self.schema.project(&projection)?);
        let lookup = &self.definition.lookup;
        let partitions = &self.sources.partitions;
        let counted = match visible.needs_everything() {
            Ok(()) => counts::replace_scans(&mut plan, lookup, &schema, partitions).await,
            Err(_) => Vec::new(),
        };
        let columns = &self.definition.columns;
        let projected = || projection.iter().map(|index| &columns[*index]);
        let needs = ScanRequest {
            attempts: projected().any(|column| column.live),
            value_bytes_max: if projected().any(|column| column.value_copies > 0) {
                value_bytes_max(filters)
            } else {
                Some(0)
            },
            ..ScanRequest::default()
        };
        let shortcut =
            self.shortcut.as_ref().filter(|shortcut| projected().all(|column| shortcut.columns.contains(&column.name)));
        let streams = state.config().target_partitions().max(1);
        let requests = split_requests(&plan, &needs, streams);
        let stream = |requests| {
            Arc::new(PartitionScan {
                schema: schema.clone(),
                projection: projection.clone(),
                definition: self.definition.clone(),
                sources: self.sources.clone(),
                read: shortcut.map_or(self.definition.read, |shortcut| shortcut.read),
                requests,
                limit,
            }) as Arc<dyn PartitionStream>
        };
        let counted = counts::streams(&counted, &schema, streams);
        let streams = requests.into_iter().map(stream).chain(counted).collect();
        let scan = StreamingTableExec::try_new(schema.clone(), streams, None, [], false, limit)?;
        Ok(Arc::new(scan))
    }
}

type Requests = VecDeque<(PartitionId, ScanRequest)>;

/// Distributes the requests over at most `streams` streams. Returns at least one stream.
fn split_requests(plan: &ScanPlan, needs: &ScanRequest, streams: usize) -> Vec<Requests> {
    let request = |rows: &PartitionRows, ranges: &[_]| ScanRequest {
        ranges: ranges.to_vec(),
        attempts: needs.attempts,
        value_bytes_max: needs.value_bytes_max,
        services: plan.services.clone(),
        statuses: plan.statuses.clone(),
        scoped: rows.scoped,
        rows_max: PAGE_ROWS,
        bytes_max: PAGE_BYTES,
    };
    let requests = plan
        .ranges
        .iter()
        .flat_map(|(rows, ranges)| ranges.chunks(PAGE_RANGES).map(|ranges| (rows.partition, request(rows, ranges))));
    let streams = streams.min(plan.ranges.len()).max(1);
    let mut split = vec![Requests::new(); streams];
    for (index, request) in requests.enumerate() {
        split[index % streams].push_back(request);
    }
    split
}

/// One stream of a scan. Reads its partitions one after the other.
struct PartitionScan<R: 'static> {
    schema: SchemaRef,
    projection: Vec<usize>,
    definition: Arc<Definition<R>>,
    sources: Sources,
    read: ReadRows<R>,
    requests: Requests,
    limit: Option<usize>,
}

impl<R> fmt::Debug for PartitionScan<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} partitions", self.requests.len())
    }
}

impl<R: Send + Sync + 'static> PartitionStream for PartitionScan<R> {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let gate = match Gate::new(context.session_config()) {
            Ok(gate) => gate,
            Err(error) => return failed(&self.schema, error),
        };
        let reader = Reader {
            gate,
            schema: self.schema.clone(),
            projection: self.projection.clone(),
            definition: self.definition.clone(),
            partitions: self.sources.partitions.clone(),
            registry: self.sources.schema(),
            read: self.read,
            requests: self.requests.clone(),
            rows_left: self.limit.unwrap_or(usize::MAX),
            memory: MemoryConsumer::new("page").register(context.memory_pool()),
        };
        let batches = stream::try_unfold(reader, |mut reader| async move {
            let batch = reader.next().await?;
            Ok(batch.map(|batch| (batch, reader)))
        });
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches))
    }
}

/// A stream that only fails.
fn failed(schema: &SchemaRef, error: DataFusionError) -> SendableRecordBatchStream {
    let batches = stream::once(async move { Err(error) });
    Box::pin(RecordBatchStreamAdapter::new(schema.clone(), batches))
}

struct Reader<R: 'static> {
    gate: Gate,
    schema: SchemaRef,
    projection: Vec<usize>,
    definition: Arc<Definition<R>>,
    partitions: PartitionClient,
    registry: Arc<Schema>,
    read: ReadRows<R>,
    requests: Requests,
    rows_left: usize,
    /// The memory of the last page.
    memory: MemoryReservation,
}

impl<R> Reader<R> {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        while self.rows_left > 0
            && let Some((partition, mut request)) = self.requests.pop_front()
        {
            request.rows_max = request.rows_max.min(self.rows_left);
            let page = self.partitions.scan(partition, request.clone()).await;
            let page = page.map_err(|error| DataFusionError::External(Box::new(error)))?;
            if let Some(next) = &page.next {
                request.continue_at(next);
                self.requests.push_front((partition, request));
            }
            if page.rows.is_empty() {
                continue;
            }
            self.reserve_for(&page)?;
            let rows = (self.read)(page, &self.registry);
            let mut rows = rows.map_err(|error| DataFusionError::External(error.into()))?;
            let guard = &self.definition.guard;
            self.gate.retain(guard, &mut rows, &self.partitions).await?;
            rows.truncate(self.rows_left);
            self.rows_left -= rows.len();
            let columns = &self.definition.columns;
            let batch = batch(&self.schema, columns, &self.projection, &rows)?;
            self.memory.try_resize(batch.get_array_memory_size())?;
            return Ok(Some(batch));
        }
        Ok(None)
    }

    /// Fails if the largest row of a page would exceed the memory of queries, before its cells are made.
    fn reserve_for(&mut self, page: &ScanPage) -> Result<()> {
        let columns = self.projection.iter().map(|index| &self.definition.columns[*index]);
        let copies: usize = columns.map(|column| column.value_copies).sum();
        let largest = page.rows.iter().map(|row| row.value.len()).max();
        self.memory.try_resize(copies * largest.unwrap_or(0))
    }
}

/// Returns all rows of a table.
pub(crate) type ReadAll<R> = Box<dyn Fn(Sources) -> BoxFuture<'static, Result<Vec<R>, String>> + Send + Sync>;

/// A table whose rows are read all at once.
pub(crate) struct LocalTable<R: 'static> {
    schema: SchemaRef,
    columns: Arc<Vec<Column<R>>>,
    rows: Arc<ReadAll<R>>,
    guard: Arc<Guard<R>>,
    sources: Sources,
}

impl<R> LocalTable<R> {
    /// Clients need a grant without limits, except after [`Self::guarded_by`].
    pub(crate) fn new(columns: Vec<Column<R>>, rows: ReadAll<R>, sources: Sources) -> Self {
        Self {
            schema: schema_of(&columns),
            columns: Arc::new(columns),
            rows: Arc::new(rows),
            guard: Arc::new(Guard::Cluster),
            sources,
        }
    }

    /// Sets the grant that clients need.
    pub(crate) fn guarded_by(self, guard: Guard<R>) -> Self {
        let guard = Arc::new(guard);
        Self { guard, ..self }
    }
}

impl<R> fmt::Debug for LocalTable<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalTable")
    }
}

#[async_trait]
impl<R: Send + Sync + 'static> TableProvider for LocalTable<R> {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        _: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let visible = guard::visible(state.config())?;
        self.guard.check(&visible)?;
        let projection = projection.map_or_else(|| (0..self.columns.len()).collect(), Vec::from);
        let schema = Arc::new(self.schema.project(&projection)?);
        let scan = Arc::new(LocalScan {
            schema: schema.clone(),
            projection,
            columns: self.columns.clone(),
            rows: self.rows.clone(),
            guard: self.guard.clone(),
            sources: self.sources.clone(),
        }) as Arc<dyn PartitionStream>;
        let plan = StreamingTableExec::try_new(schema, vec![scan], None, [], false, limit)?;
        Ok(Arc::new(plan))
    }
}

struct LocalScan<R: 'static> {
    schema: SchemaRef,
    projection: Vec<usize>,
    columns: Arc<Vec<Column<R>>>,
    rows: Arc<ReadAll<R>>,
    guard: Arc<Guard<R>>,
    sources: Sources,
}

impl<R> fmt::Debug for LocalScan<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("all")
    }
}

impl<R: Send + Sync + 'static> PartitionStream for LocalScan<R> {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let gate = Gate::new(context.session_config());
        let guard = self.guard.clone();
        let partitions = self.sources.partitions.clone();
        let rows = (self.rows)(self.sources.clone());
        let schema = self.schema.clone();
        let projection = self.projection.clone();
        let columns = self.columns.clone();
        let batch = async move {
            let rows = rows.await;
            let mut rows = rows.map_err(|error| DataFusionError::External(error.into()))?;
            gate?.retain(&guard, &mut rows, &partitions).await?;
            Ok(batch(&schema, &columns, &projection, &rows)?)
        };
        let batches = stream::once(batch);
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches))
    }
}
