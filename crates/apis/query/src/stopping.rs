//! Lets the planning end with its query.
//!
//! Planning never waits, so the timeout cannot stop its task. [`Checkpoint`] therefore runs between the rules of both
//! optimizers. The [limits of size](crate::size) keep each rule short.

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Result, exec_err};
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_plan::ExecutionPlan;
use tokio_util::sync::CancellationToken;

tokio::task_local! {
    /// Cancelled when the client of the task's query has left, or its time is over.
    pub(crate) static ENDED: CancellationToken;
}

/// Sets the default rules, each after a checkpoint.
pub(crate) fn with_checkpoints(builder: SessionStateBuilder) -> SessionStateBuilder {
    let logical = Optimizer::new().rules.into_iter().flat_map(|rule| [Arc::new(Checkpoint) as _, rule]);
    let physical = PhysicalOptimizer::new().rules.into_iter().flat_map(|rule| [Arc::new(Checkpoint) as _, rule]);
    builder.with_optimizer_rules(logical.collect()).with_physical_optimizer_rules(physical.collect())
}

/// A rule that changes nothing, and fails when its query has ended.
#[derive(Debug)]
struct Checkpoint;

impl Checkpoint {
    const NAME: &str = "checkpoint";

    fn pass<T>(plan: T) -> Result<T> {
        if ENDED.with(CancellationToken::is_cancelled) { exec_err!("the query has ended") } else { Ok(plan) }
    }
}

impl OptimizerRule for Checkpoint {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        Self::pass(Transformed::no(plan))
    }
}

impl PhysicalOptimizerRule for Checkpoint {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        Self::pass(plan)
    }

    fn schema_check(&self) -> bool {
        false
    }
}
