//! Keeps patterns of texts small. Start at [`check_pattern`].
//!
//! Matching a text takes as long as the product of its length and that of the compiled pattern, and cannot be
//! interrupted. Patterns in columns would be compiled for each row.

use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::expr::{Cast, Like, TryCast};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use regex::{Error, RegexBuilder};

/// Maximum length of a pattern.
const PATTERN_BYTES_MAX: usize = 1_000;
/// Maximum size of a compiled regular expression. The character class `\w` needs about a tenth of it.
const COMPILED_BYTES_MAX: usize = 256 << 10;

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
    let compiled = RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build();
    match compiled {
        Err(Error::CompiledTooBig(_)) => {
            plan_err!("the regular expression '{pattern}' is too large; use fewer repetitions")
        }
        _ => Ok(()),
    }
}

/// The text of a constant pattern. That of NULL is empty.
fn constant(pattern: &Expr) -> Result<&str> {
    let mut value = pattern;
    while let Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) = value {
        value = expr;
    }
    let Expr::Literal(value, _) = value else {
        return plan_err!("a pattern must be a constant text; to find other texts, use strpos");
    };
    match value.try_as_str().flatten().unwrap_or_default() {
        pattern if pattern.len() > PATTERN_BYTES_MAX => {
            plan_err!("a pattern exceeds {PATTERN_BYTES_MAX} bytes")
        }
        pattern => Ok(pattern),
    }
}
