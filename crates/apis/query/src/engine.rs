//! Runs SQL queries on dedicated threads, with limits on concurrency, memory and time. Start at
//! [`QueryEngine::query`].

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_access::Visible;
use bytes::Bytes;
use datafusion::arrow::error::ArrowError;
use datafusion::catalog::{
    CatalogProvider, MemoryCatalogProvider, MemoryCatalogProviderList, MemorySchemaProvider, SchemaProvider as _,
};
use datafusion::common::Result as SqlResult;
use datafusion::common::config::Dialect;
use datafusion::execution::context::{SQLOptions, SessionContext};
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{SessionState, SessionStateBuilder, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execute_stream;
use datafusion::prelude::SessionConfig;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast;
use futures::StreamExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::bounds::BoundedValues;
use crate::error::QueryError;
use crate::functions;
use crate::guard::VISIBLE;
use crate::joins;
use crate::journals;
use crate::output::{Answer, Encoder, Format, with_distinct_names};
use crate::reader::BATCH_ROWS;
use crate::size;
use crate::sorts;
use crate::source::Sources;
use crate::stopping::{self, ENDED};
use crate::tables;
use crate::threads::QueryThreads;

const CATALOG: &str = "restate";
const SCHEMA: &str = "public";

/// Number of batches that are buffered for the client.
const BATCHES_BUFFERED: usize = 2;

/// Limits of queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryOptions {
    /// Memory limit of all queries together. A query that exceeds it fails.
    pub memory_bytes: usize,
    /// Number of threads, and number of partitions that one query reads concurrently. There are twice as many
    /// threads if long function calls occupy the first ones.
    pub parallelism: usize,
    /// Directory for sorts that exceed the memory limit. Without it, they fail.
    pub spill_dir: Option<PathBuf>,
    /// Maximum run time of a query.
    pub timeout: Duration,
    /// Maximum number of concurrent queries. More are rejected.
    pub concurrent_max: usize,
}

impl Default for QueryOptions {
    fn default() -> Self {
        Self {
            memory_bytes: 1 << 30,
            parallelism: 2,
            spill_dir: None,
            timeout: Duration::from_secs(60),
            concurrent_max: 32,
        }
    }
}

/// Runs queries. Allocates its threads and tables for the first one.
pub struct QueryEngine {
    options: QueryOptions,
    sources: Sources,
    permits: Arc<Semaphore>,
    threads: QueryThreads,
    /// Created by the first query.
    new_state: OnceLock<Result<NewState, String>>,
}

/// Copies the state of the engine for one query. With the state itself as a field, the compiler would need seconds to
/// prove `Send` in each async trait method that uses the engine.
type NewState = Box<dyn Fn() -> (SessionState, Arc<TaskContext>) + Send + Sync>;

impl QueryEngine {
    /// Creates an engine that reads from `sources`.
    pub fn new(options: QueryOptions, mut sources: Sources) -> Self {
        // Shorter than the timeout of the query, so that the error names the partition without a
        // leader.
        let leader_timeout = options.timeout.mul_f64(0.9);
        sources.partitions = sources.partitions.with_leader_timeout(leader_timeout);
        Self {
            permits: Arc::new(Semaphore::new(options.concurrent_max.max(1))),
            threads: QueryThreads::new(options.parallelism),
            options,
            sources,
            new_state: OnceLock::new(),
        }
    }

    /// Runs a query over the rows that its client may read. Returns when the first rows are available or the
    /// query has completed.
    ///
    /// # Errors
    /// The query is invalid, is rejected, or fails before its first rows.
    pub async fn query(&self, text: String, format: Format, visible: Visible) -> Result<Answer, QueryError> {
        let permit = self.permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| QueryError::Overloaded(self.options.concurrent_max))?;
        size::check_text(&text)?;
        let threads = self.threads.responsive().await?;
        let (sender, mut pieces) = mpsc::channel(BATCHES_BUFFERED);
        let ended = CancellationToken::new();
        let (state, context) = self.state()?;
        let task = QueryTask { state, context, text, format, sender: sender.clone(), _permit: permit };
        let task = threads.spawn(ENDED.scope(ended.clone(), VISIBLE.scope(Arc::new(visible), task.run())));
        // Not on the threads of the queries: their timers are late while they compute.
        tokio::spawn(supervise(AbortOnDropHandle::new(task), ended.drop_guard(), self.options.timeout, sender));
        // Wait for the first rows, so that an early failure is returned as an error.
        let first = pieces.recv().await.transpose()?;
        Ok(Answer::new(first, pieces))
    }

    fn state(&self) -> Result<(SessionState, Arc<TaskContext>), QueryError> {
        let new_state = self.new_state.get_or_init(|| {
            let state = self.create_state().map_err(|error| error.to_string())?;
            let context = state.task_ctx();
            Ok(Box::new(move || (state.clone(), context.clone())))
        });
        Ok(new_state.as_ref().map_err(|error| QueryError::Unavailable(error.clone()))?())
    }

    fn create_state(&self) -> SqlResult<SessionState> {
        let schema = MemorySchemaProvider::new();
        for (name, table) in tables::all(&self.sources) {
            schema.register_table(name.to_owned(), table)?;
        }
        let catalog = MemoryCatalogProvider::new();
        catalog.register_schema(SCHEMA, Arc::new(schema))?;
        let catalogs = MemoryCatalogProviderList::new();
        use datafusion::catalog::CatalogProviderList as _;
        catalogs.register_catalog(CATALOG.to_owned(), Arc::new(catalog));
        let mut config = SessionConfig::new()
            .with_default_catalog_and_schema(CATALOG, SCHEMA)
            .with_create_default_catalog_and_schema(false)
            .with_information_schema(true)
            .with_batch_size(BATCH_ROWS)
            // Scans have several streams already. Spreading their rows again would collect thousands of them, whatever
            // their size.
            .with_round_robin_repartition(false)
            .with_target_partitions(self.options.parallelism.max(1));
        config.options_mut().sql_parser.dialect = Dialect::PostgreSQL;
        // No table uses these filters, and moving them through computed columns can double their size at each step.
        config.options_mut().set("datafusion.optimizer.enable_dynamic_filter_pushdown", "false")?;
        let disk = match &self.options.spill_dir {
            Some(dir) => DiskManagerMode::Directories(vec![dir.clone()]),
            None => DiskManagerMode::Disabled,
        };
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(GreedyMemoryPool::new(self.options.memory_bytes)))
            .with_disk_manager_builder(DiskManagerBuilder::default().with_mode(disk))
            .build_arc()?;
        let mut state = stopping::with_checkpoints(SessionStateBuilder::new())
            .with_config(config)
            .with_runtime_env(runtime)
            .with_catalog_list(Arc::new(catalogs))
            .with_default_features()
            .with_analyzer_rule(Arc::new(BoundedValues))
            .build();
        functions::register(&mut state)?;
        Ok(state)
    }
}

/// One running query.
struct QueryTask {
    state: SessionState,
    context: Arc<TaskContext>,
    text: String,
    format: Format,
    sender: mpsc::Sender<Result<Bytes, QueryError>>,
    /// Released when the query has stopped, which can be later than its timeout.
    _permit: OwnedSemaphorePermit,
}

impl QueryTask {
    async fn run(self) -> Result<(), QueryError> {
        let mut state = self.state;
        state.mark_start_execution();
        let mut plan = plan(&state, &self.text).await?;
        // Only statements such as `SET` need a context, which copies the state twice.
        if matches!(plan, LogicalPlan::Statement(_)) {
            (state, plan) = SessionContext::new_with_state(state).execute_logical_plan(plan).await?.into_parts();
        }
        if self.format == Format::AllColumns {
            plan = with_distinct_names(plan)?;
        }
        let plan = state.optimize(&plan)?;
        size::check_constants(&plan)?;
        let plan = journals::narrow(plan, &state, &self.context).await?;
        let plan = sorts::tell_tables(plan)?;
        let plan = state.query_planner().create_physical_plan(&plan, &state).await?;
        let plan = joins::stoppable(plan, &ENDED.get())?;
        let mut batches = execute_stream(plan, self.context)?;
        let mut encoder = Encoder::new(self.format, &batches.schema()).map_err(cannot_encode)?;
        while let Some(batch) = batches.next().await {
            let piece = encoder.write(&batch?).map_err(cannot_encode)?;
            if !piece.is_empty() && self.sender.send(Ok(piece)).await.is_err() {
                return Ok(());
            }
        }
        let last = encoder.finish().map_err(cannot_encode)?;
        // Fails only if the client has disconnected.
        let _ = self.sender.send(Ok(last)).await;
        Ok(())
    }
}

/// Stops the query when it exceeds the timeout or the client disconnects, and reports its failure to the client.
async fn supervise(
    task: AbortOnDropHandle<Result<(), QueryError>>,
    _end: DropGuard,
    timeout: Duration,
    sender: mpsc::Sender<Result<Bytes, QueryError>>,
) {
    let end = tokio::select! {
        end = tokio::time::timeout(timeout, task) => end,
        () = sender.closed() => return,
    };
    let error = match end {
        Ok(Ok(Ok(()))) => return,
        Ok(Ok(Err(error))) => error,
        Ok(Err(_)) => QueryError::Failed("the query panicked".to_owned()),
        Err(_) => QueryError::TimedOut(timeout),
    };
    tracing::debug!(%error, "query failed");
    // Fails only if the client has disconnected.
    let _ = sender.send(Err(error)).await;
}

/// An error of the encoder is never the fault of the query.
fn cannot_encode(error: ArrowError) -> QueryError {
    QueryError::Failed(error.to_string())
}

async fn plan(state: &SessionState, text: &str) -> Result<LogicalPlan, QueryError> {
    let dialect = state.config_options().sql_parser.dialect;
    let statement = state.sql_to_statement(text, &dialect)?;
    if is_write(&statement) {
        return Err(QueryError::ReadOnly);
    }
    size::check_statement(&statement)?;
    let plan = state.statement_to_plan(statement).await?;
    let read_only = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false);
    let verified = read_only.verify_plan(&plan);
    verified.map_err(|_| QueryError::ReadOnly)?;
    size::check_plan(&plan)?;
    Ok(plan)
}

/// Whether the statement writes. The planner may report another error for it, such as an unknown column.
fn is_write(statement: &Statement) -> bool {
    match statement {
        Statement::Statement(statement) => matches!(
            **statement,
            ast::Statement::Insert(_)
                | ast::Statement::Update { .. }
                | ast::Statement::Delete(_)
                | ast::Statement::Truncate { .. }
        ),
        Statement::CreateExternalTable(_) | Statement::CopyTo(_) => true,
        Statement::Explain(explain) => is_write(&explain.statement),
        _ => false,
    }
}
