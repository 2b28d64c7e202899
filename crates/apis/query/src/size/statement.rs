//! The size of a statement, with a copy of a common table expression for each of its uses.

use std::collections::HashMap;
use std::ops::ControlFlow;

use datafusion::sql::parser::Statement;
use datafusion::sql::planner::IdentNormalizer;
use datafusion::sql::sqlparser::ast::{Expr, FunctionArguments, Ident, ObjectName, Query, Select, Visit as _, Visitor};

use super::{TERMS_MAX, check};
use crate::error::QueryError;

/// Each read of a table has pages of rows in memory.
const TABLES_MAX: u64 = 100;
const SELECTS_MAX: u64 = 1_000;
/// Planning takes as long as the square of the columns and of the windows.
const COLUMNS_MAX: u64 = 500;
const WINDOWS_MAX: u64 = 50;
/// The planner copies the operand of `IN`, `BETWEEN`, `ANY` and `ALL` several times.
const NESTED_TESTS_MAX: u32 = 3;
/// The functions whose result has the types of all arguments.
const STRUCTS: [&str; 3] = ["struct", "named_struct", "row"];

pub(crate) fn check_statement(statement: &Statement) -> Result<(), QueryError> {
    match statement {
        Statement::Statement(statement) => statement.visit(&mut Counter::default()).break_value().map_or(Ok(()), Err),
        Statement::Explain(explain) => check_statement(&explain.statement),
        _ => Ok(()),
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct Size {
    tables: u64,
    selects: u64,
    terms: u64,
    windows: u64,
    /// An upper bound for the fields of a nested struct in the result.
    fields: u64,
}

impl Size {
    fn plus(self, other: Self) -> Self {
        Self {
            tables: self.tables + other.tables,
            selects: self.selects + other.selects,
            terms: self.terms.saturating_add(other.terms),
            windows: self.windows + other.windows,
            fields: self.fields.max(other.fields),
        }
    }

    fn check(self) -> Result<(), QueryError> {
        check("reads of tables", self.tables, TABLES_MAX)?;
        check("SELECTs", self.selects, SELECTS_MAX)?;
        check("window functions", self.windows, WINDOWS_MAX)?;
        check("terms", self.terms.max(self.fields), TERMS_MAX)
    }
}

#[derive(Default)]
struct Counter {
    /// The query that is being visited.
    current: Level,
    /// The queries around it.
    outer: Vec<Level>,
    /// The names of the common table expressions, by the address of their query.
    names: HashMap<*const Query, String>,
    /// The common table expressions that are in scope, the innermost last.
    definitions: Vec<(String, Size)>,
}

/// What was found in one query so far.
#[derive(Default)]
struct Level {
    size: Size,
    /// The arguments of its own structs. Each can be the largest struct of its inputs.
    struct_arguments: u64,
    /// The arguments of the structs in its tests, which do not reach the result.
    compared_arguments: u64,
    /// The [tests](is_test) around the current expression.
    tests: u32,
}

impl Counter {
    fn add(&mut self, size: Size) -> ControlFlow<QueryError> {
        self.current.size = self.current.size.plus(size);
        flow(self.current.size.check())
    }
}

fn flow(checked: Result<(), QueryError>) -> ControlFlow<QueryError> {
    checked.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

fn normalized(name: &Ident) -> String {
    IdentNormalizer::default().normalize(name.clone())
}

fn is_test(expr: &Expr) -> bool {
    matches!(expr, Expr::InList { .. } | Expr::Between { .. } | Expr::AnyOp { .. } | Expr::AllOp { .. })
}

fn struct_arguments(expr: &Expr) -> usize {
    match expr {
        Expr::Tuple(values) | Expr::Struct { values, .. } => values.len(),
        Expr::Function(function) => {
            let name = function.name.0.last().and_then(|part| part.as_ident());
            let is_struct = name.is_some_and(|name| STRUCTS.contains(&name.value.to_lowercase().as_str()));
            match &function.args {
                FunctionArguments::List(list) if is_struct => list.args.len(),
                _ => 0,
            }
        }
        _ => 0,
    }
}

impl Visitor for Counter {
    type Break = QueryError;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<QueryError> {
        for table in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.names.insert(&raw const *table.query, normalized(&table.alias.name));
        }
        self.outer.push(std::mem::take(&mut self.current));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<QueryError> {
        let outer = self.outer.pop().unwrap_or_default();
        let Level { mut size, struct_arguments, compared_arguments, .. } = std::mem::replace(&mut self.current, outer);
        flow(check("terms", size.fields.max(1) * compared_arguments, TERMS_MAX))?;
        size.fields = size.fields.max(1) * struct_arguments.max(1);
        flow(size.check())?;
        let own = query.with.as_ref().map_or(0, |with| with.cte_tables.len());
        self.definitions.truncate(self.definitions.len() - own);
        let Some(name) = self.names.remove(&std::ptr::from_ref(query)) else {
            return self.add(size);
        };
        self.definitions.push((name, size));
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<QueryError> {
        if select.projection.len() as u64 > COLUMNS_MAX {
            return ControlFlow::Break(QueryError::Refused(format!("a SELECT has more than {COLUMNS_MAX} columns")));
        }
        self.add(Size { selects: 1, ..Size::default() })
    }

    fn pre_visit_relation(&mut self, relation: &ObjectName) -> ControlFlow<QueryError> {
        // The planner compares the whole name, so `"a.b"` can define `a.b`.
        let parts = relation.0.iter().filter_map(|part| part.as_ident().map(normalized));
        let name = Vec::from_iter(parts).join(".");
        let defined = self.definitions.iter().rfind(|(defined, _)| *defined == name);
        self.add(defined.map_or(Size { tables: 1, ..Size::default() }, |(_, size)| *size))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<QueryError> {
        let terms = match expr {
            // It stands for each subset of its columns.
            Expr::Cube(columns) => u32::try_from(columns.len()).map_or(u64::MAX, |count| 3_u64.saturating_pow(count)),
            _ => 1,
        };
        if self.current.tests == 0 {
            self.current.struct_arguments += struct_arguments(expr) as u64;
        } else {
            self.current.compared_arguments += struct_arguments(expr) as u64;
        }
        self.current.tests += u32::from(is_test(expr));
        if self.current.tests > NESTED_TESTS_MAX {
            let reason = format!("IN, BETWEEN, ANY and ALL are nested more than {NESTED_TESTS_MAX} times");
            return ControlFlow::Break(QueryError::Refused(reason));
        }
        let windows = u64::from(matches!(expr, Expr::Function(function) if function.over.is_some()));
        self.add(Size { terms, windows, ..Size::default() })
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<QueryError> {
        self.current.tests -= u32::from(is_test(expr));
        ControlFlow::Continue(())
    }
}
