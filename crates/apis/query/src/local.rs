//! Tables whose rows are read all at once. Start at [`LocalTable::new`].

use std::fmt;
use std::sync::Arc;

use abide_access::Visible;
use async_trait::async_trait;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use futures::future::BoxFuture;
use futures::stream;

use crate::column::{Column, batch, schema_of};
use crate::guard::{self, Gate, Guard};
use crate::source::Sources;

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
        _: &dyn Session,
        projection: Option<&[usize]>,
        _: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let visible = guard::visible()?;
        self.guard.check(&visible)?;
        let projection = projection.map_or_else(|| (0..self.columns.len()).collect(), Vec::from);
        let schema = Arc::new(self.schema.project(&projection)?);
        let scan = Arc::new(LocalScan {
            schema: schema.clone(),
            projection,
            columns: self.columns.clone(),
            rows: self.rows.clone(),
            guard: self.guard.clone(),
            visible,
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
    visible: Arc<Visible>,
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

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let mut gate = Gate::new(self.visible.clone());
        let guard = self.guard.clone();
        let partitions = self.sources.partitions.clone();
        let rows = (self.rows)(self.sources.clone());
        let schema = self.schema.clone();
        let projection = self.projection.clone();
        let columns = self.columns.clone();
        let batch = async move {
            let rows = rows.await;
            let mut rows = rows.map_err(|error| DataFusionError::External(error.into()))?;
            gate.retain(&guard, &mut rows, &partitions).await?;
            batch(&schema, &columns, &projection, &rows)
        };
        let batches = stream::once(batch);
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches))
    }
}
