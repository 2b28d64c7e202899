//! Keeps patterns of texts small. Start at [`check_pattern`].
//!
//! Matching a text takes as long as the product of its length and that of the compiled pattern, and cannot be
//! interrupted. Patterns in columns would be compiled for each row.

use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::expr::Like;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use regex::{Error, RegexBuilder};

/// Maximum length of a pattern.
const PATTERN_BYTES_MAX: usize = 1_000;
/// Maximum size of a compiled regular expression. The character class `\w` needs about 50 KB.
const COMPILED_BYTES_MAX: usize = 2 << 20;

/// Rejects an operator whose pattern is not a short constant.
pub(crate) fn check_pattern(expr: &Expr) -> Result<()> {
    match expr {
        Expr::Like(Like { pattern, .. }) => constant(pattern).map(|_| ()),
        Expr::SimilarTo(Like { pattern, .. }) => check_expression(pattern),
        Expr::BinaryExpr(BinaryExpr { op, right, .. }) => match op {
            Operator::LikeMatch | Operator::ILikeMatch | Operator::NotLikeMatch | Operator::NotILikeMatch => {
                constant(right).map(|_| ())
            }
            Operator::RegexMatch | Operator::RegexIMatch | Operator::RegexNotMatch | Operator::RegexNotIMatch => {
                check_expression(right)
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Checks a regular expression. The operator reports syntax errors.
fn check_expression(pattern: &Expr) -> Result<()> {
    let pattern = constant(pattern)?;
    let compiled = RegexBuilder::new(&pattern).size_limit(COMPILED_BYTES_MAX).build();
    match compiled {
        Err(Error::CompiledTooBig(_)) => {
            plan_err!(r"the regular expression '{pattern}' is too large; use fewer repetitions, or [[:word:]] for \w")
        }
        _ => Ok(()),
    }
}

/// The text of a constant pattern. That of NULL is empty.
fn constant(pattern: &Expr) -> Result<String> {
    let simplifier = ExprSimplifier::new(SimplifyContext::builder().build());
    let computed = (!pattern.any_column_refs()).then(|| simplifier.simplify(pattern.clone()));
    let Some(Expr::Literal(value, _)) = computed.transpose()? else {
        return plan_err!("a pattern must be a constant text; to find other texts, use strpos");
    };
    match value.try_as_str().flatten().unwrap_or_default() {
        pattern if pattern.len() > PATTERN_BYTES_MAX => {
            plan_err!("a pattern exceeds {PATTERN_BYTES_MAX} bytes")
        }
        pattern => Ok(pattern.to_owned()),
    }
}
