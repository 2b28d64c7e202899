//! Keeps the values of a query small. Start at [`BoundedValues`].
//!
//! The memory limit of DataFusion covers sorts, joins and aggregates, but not the results of functions. A short query
//! could otherwise build a text that exceeds the memory of the node, for example by doubling it sixty times.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray as _};
use datafusion::arrow::compute::kernels::concat_elements::concat_elements_dyn;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Result, ScalarValue, plan_err, resources_err};
use datafusion::logical_expr::expr::{Cast, ScalarFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use datafusion::optimizer::AnalyzerRule;

use crate::patterns::check_pattern;

/// Maximum size of the values that a function returns for one batch of rows.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// Maximum length of a text in a query. It is copied for each row of a batch.
const LITERAL_BYTES_MAX: usize = 16 << 10;

/// Maximum number of centroids of an approximate percentile. The default is 100.
const PRECISION_MAX: f64 = 10_000.0;

/// Functions whose result can be as long as the product of their arguments, or that take as long.
const MULTIPLYING: [&str; 9] = [
    "array_replace",
    "array_replace_all",
    "array_replace_n",
    "array_to_string",
    "concat_ws",
    "levenshtein",
    "regexp_replace",
    "replace",
    "translate",
];

/// Functions that can compare each part of their first argument with the whole second one.
const SEARCHING: [&str; 6] = ["array_has_all", "array_has_any", "btrim", "ltrim", "rtrim", "strpos"];

/// Aggregates whose result contains all rows. As window functions, they return that for each row.
const COLLECTING: [&str; 2] = ["array_agg", "string_agg"];

/// Replaces functions by bounded ones, and rejects what cannot be bounded.
#[derive(Debug)]
pub(crate) struct BoundedValues;

impl AnalyzerRule for BoundedValues {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let bounded = plan.transform_up_with_subqueries(|plan| {
            let names = NamePreserver::new(&plan);
            let bounded = plan.map_expressions(|expr| {
                let name = names.save(&expr);
                let bounded = expr.transform_up(bound)?;
                Ok(bounded.update_data(|expr| name.restore(expr)))
            })?;
            if bounded.transformed { bounded.map_data(LogicalPlan::recompute_schema) } else { Ok(bounded) }
        });
        Ok(bounded?.data)
    }

    fn name(&self) -> &str {
        "bounded_values"
    }
}

fn literal_bytes(value: &ScalarValue) -> usize {
    value.try_as_str().flatten().map_or_else(|| value.size() - size_of::<ScalarValue>(), str::len)
}

fn bound(expr: Expr) -> Result<Transformed<Expr>> {
    check_pattern(&expr)?;
    Ok(match expr {
        Expr::Literal(value, _) if literal_bytes(&value) > LITERAL_BYTES_MAX => {
            return plan_err!("a value in the query exceeds {LITERAL_BYTES_MAX} bytes");
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => {
            let concat = ScalarUDF::from(Bounded(ScalarUDF::from(Concat::default())));
            Transformed::yes(concat.call(vec![*left, *right]))
        }
        Expr::ScalarFunction(ScalarFunction { func, args }) if !func.inner().is::<Bounded>() => {
            let func = ScalarUDF::from(Bounded(Arc::unwrap_or_clone(func)));
            Transformed::yes(func.call(args))
        }
        Expr::WindowFunction(function) => {
            let name = function.fun.name();
            if COLLECTING.contains(&name) {
                return plan_err!("{name} cannot be used as a window function");
            }
            check_precision(name, &function.params.args)?;
            Transformed::no(Expr::WindowFunction(function))
        }
        Expr::AggregateFunction(function) => {
            check_precision(function.func.name(), &function.params.args)?;
            Transformed::no(Expr::AggregateFunction(function))
        }
        other => Transformed::no(other),
    })
}

/// Checks the last argument of approximate percentiles, for which they allocate memory at once.
fn check_precision(function: &str, arguments: &[Expr]) -> Result<()> {
    if !function.starts_with("approx_percentile_cont") {
        return Ok(());
    }
    for argument in arguments.iter().skip(2) {
        let mut value = argument;
        while let Expr::Cast(Cast { expr, .. }) = value {
            value = expr;
        }
        let is_small = match value {
            Expr::Literal(value, _) => {
                let number = value.cast_to(&DataType::Float64)?;
                matches!(number, ScalarValue::Float64(Some(number)) if number <= PRECISION_MAX)
            }
            _ => false,
        };
        if !is_small {
            return plan_err!("{function} requires a number of centroids up to {PRECISION_MAX}");
        }
    }
    Ok(())
}

/// A function that fails instead of returning large values.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Bounded(ScalarUDF);

impl ScalarUDFImpl for Bounded {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        self.0.inner().schema_name(args)
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.inner().return_type(types)
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        self.0.inner().return_field_from_args(arguments)
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.0.inner().coerce_types(types)
    }

    fn simplify(&self, arguments: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        self.0.inner().simplify(arguments, context)
    }

    fn conditional_arguments<'a>(&self, arguments: &'a [Expr]) -> Option<(Vec<&'a Expr>, Vec<&'a Expr>)> {
        self.0.inner().conditional_arguments(arguments)
    }

    fn short_circuits(&self) -> bool {
        self.0.inner().short_circuits()
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = |value: &ColumnarValue| matches!(value, ColumnarValue::Scalar(_));
        let rows = if arguments.args.iter().all(is_scalar) { 1 } else { arguments.number_rows };
        let sizes = arguments.args.iter().map(|value| size(value, rows));
        let mut expected = sizes.sum::<usize>();
        if MULTIPLYING.contains(&self.name()) {
            let longest = arguments.args.iter().map(|value| size(value, rows) / rows.max(1));
            expected = expected.saturating_mul(longest.max().unwrap_or(0) / 16 + 1);
        }
        if let [searched, found] = arguments.args.as_slice()
            && SEARCHING.contains(&self.name())
        {
            let found = size(found, rows) / rows.max(1);
            expected = expected.max(size(searched, rows).saturating_mul(found / 128));
        }
        if expected > BATCH_BYTES_MAX {
            let name = self.name();
            return resources_err!("the values for the function {name} are too large");
        }
        self.0.invoke_with_args(arguments)
    }
}

/// The size of an argument for a number of rows.
fn size(value: &ColumnarValue, rows: usize) -> usize {
    match value {
        ColumnarValue::Scalar(value) => value.size().saturating_mul(rows),
        ColumnarValue::Array(array) => match array.data_type() {
            // Other arrays may contain the same buffers.
            DataType::Utf8View => array.as_string_view().lengths().map(|length| length as usize).sum(),
            DataType::BinaryView => array.as_binary_view().lengths().map(|length| length as usize).sum(),
            _ => {
                let size = array.to_data().get_slice_memory_size();
                size.unwrap_or_else(|_| array.get_array_memory_size())
            }
        },
    }
}

/// The operator `||` for texts and bytes, whose arguments have the same type.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Concat {
    signature: Signature,
}

impl Default for Concat {
    fn default() -> Self {
        Self { signature: Signature::any(2, Volatility::Immutable) }
    }
}

impl ScalarUDFImpl for Concat {
    fn name(&self) -> &str {
        "||"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(match types {
            [DataType::FixedSizeBinary(left), DataType::FixedSizeBinary(right)] => {
                DataType::FixedSizeBinary(left + right)
            }
            [left, ..] => left.clone(),
            [] => DataType::Null,
        })
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&arguments.args)?;
        let [left, right] = arrays.as_slice() else {
            return plan_err!("|| has two arguments");
        };
        let joined = concat_elements_dyn(left, right)?;
        let is_scalar = |value: &ColumnarValue| matches!(value, ColumnarValue::Scalar(_));
        if arguments.args.iter().all(is_scalar) {
            Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&joined, 0)?))
        } else {
            Ok(ColumnarValue::Array(joined))
        }
    }
}
