//! The size of a statement, with a copy of a common table expression for each of its uses.

use std::collections::HashMap;
use std::ops::ControlFlow;

use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Expr, ObjectName, Query, Select, Visit as _, Visitor};

use super::{TERMS_MAX, check};
use crate::error::QueryError;

/// Each read of a table has pages of rows in memory.
const TABLES_MAX: u64 = 100;
const SELECTS_MAX: u64 = 1_000;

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
}

impl Size {
    fn plus(self, other: Self) -> Self {
        Self {
            tables: self.tables + other.tables,
            selects: self.selects + other.selects,
            terms: self.terms.saturating_add(other.terms),
        }
    }

    fn max(self, other: Self) -> Self {
        Self {
            tables: self.tables.max(other.tables),
            selects: self.selects.max(other.selects),
            terms: self.terms.max(other.terms),
        }
    }

    fn check(self) -> Result<(), QueryError> {
        check("reads of tables", self.tables, TABLES_MAX)?;
        check("SELECTs", self.selects, SELECTS_MAX)?;
        check("terms", self.terms, TERMS_MAX)
    }
}

#[derive(Default)]
struct Counter {
    /// The size so far of the query that is being visited.
    size: Size,
    /// The same for the queries around it.
    outer: Vec<Size>,
    /// The names of the common table expressions, by the address of their query.
    names: HashMap<*const Query, String>,
    /// By name. Of several with one name, the largest counts.
    definitions: HashMap<String, Size>,
}

impl Counter {
    fn add(&mut self, size: Size) -> ControlFlow<QueryError> {
        self.size = self.size.plus(size);
        self.size.check().map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

impl Visitor for Counter {
    type Break = QueryError;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<QueryError> {
        for table in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.names.insert(&raw const *table.query, table.alias.name.value.to_lowercase());
        }
        self.outer.push(std::mem::take(&mut self.size));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<QueryError> {
        let size = std::mem::replace(&mut self.size, self.outer.pop().unwrap_or_default());
        let Some(name) = self.names.remove(&std::ptr::from_ref(query)) else {
            return self.add(size);
        };
        let definition = self.definitions.entry(name).or_default();
        *definition = definition.max(size);
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, _: &Select) -> ControlFlow<QueryError> {
        self.add(Size { selects: 1, ..Size::default() })
    }

    fn pre_visit_relation(&mut self, relation: &ObjectName) -> ControlFlow<QueryError> {
        // The planner compares the whole name, so `"a.b"` can define `a.b`.
        let parts = relation.0.iter().filter_map(|part| Some(part.as_ident()?.value.to_lowercase()));
        let defined = self.definitions.get(&Vec::from_iter(parts).join(".")).copied().unwrap_or_default();
        // Outside of its query, a name can stand for a table again.
        self.add(defined.max(Size { tables: 1, ..Size::default() }))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<QueryError> {
        let terms = match expr {
            // It stands for each subset of its columns.
            Expr::Cube(columns) => u32::try_from(columns.len()).map_or(u64::MAX, |count| 3_u64.saturating_pow(count)),
            _ => 1,
        };
        self.add(Size { terms, ..Size::default() })
    }
}
