//! A short query that would take long to plan is refused, and a long one ends with its client.

use std::time::Duration;

use abide_query::{QueryError, QueryOptions};

use crate::fixture::{Rows, sql_with};

/// Repeats `step`, in which `T` is the former step, and ends with `last`.
fn chain(step: &str, count: usize, last: &str) -> String {
    let reading = |text: &str, number: usize| text.replace('T', &format!("t{number}"));
    let steps: String = (0..count).map(|number| format!(", t{} as ({})", number + 1, reading(step, number))).collect();
    format!("with t0 as (select index a from sys_journal){steps} {}", reading(last, count))
}

/// Puts `expression` into its own `X`.
fn nested(expression: &str, depth: usize) -> String {
    let nested = (0..depth).fold("index".to_owned(), |inner, _| expression.replace('X', &inner));
    format!("select {nested} from sys_journal")
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(item)).join(",")
}

#[tokio::test]
async fn a_query_that_doubles_is_refused_unless_it_stays_small() {
    let sql = sql_with(Rows::default(), QueryOptions::default());
    let all = "select * from T";
    let queries: [(&dyn Fn(usize) -> String, &str); 12] = [
        (&|count| chain("select a from T union all select a from T", count, all), "reads of tables"),
        (&|count| chain("select a from T where a in (select a from T)", count, all), "reads of tables"),
        (&|count| format!("explain {}", chain("select x.a from T x, T y", count, all)), "reads of tables"),
        (&|count| chain("select a + a a from T", count, "select * from T where a > 0"), "terms"),
        (&|count| chain("select a + a a from T group by 1", count, "select * from T where a > 0"), "terms"),
        (&|count| chain("select a + a a from T", count, "select * from T order by a limit 1"), "terms"),
        (&|count| chain("select struct(a, a) a from T", count, all), "terms"),
        (
            &|count| format!("select 1 from sys_journal group by cube({})", list(count, |at| format!("index+{at}"))),
            "terms",
        ),
        (&|depth| nested("coalesce(X, 1)", depth), "terms"),
        (&|depth| nested("(X in (1, 2, 3))::int", depth), "nested"),
        (&|depth| nested("(X between 1 and 2)::int", depth), "nested"),
        (&|depth| nested("(X > all(array[1, 2]))::int", depth), "nested"),
    ];
    for (query, reason) in queries {
        sql.rows(&query(2)).await;
        let refused = sql.ask(&query(22)).await;
        assert!(
            matches!(&refused, Err(QueryError::Refused(text)) if text.contains(reason)),
            "{}: {refused:?}",
            query(2)
        );
    }
}

#[tokio::test]
async fn computed_columns_are_not_copied_without_a_filter() {
    let sql = sql_with(Rows::default(), QueryOptions::default());
    for (last, rows) in [("select max(a) from T", 1), ("select a from T order by a", 0), ("select a from T limit 1", 0)]
    {
        assert_eq!(sql.rows(&chain("select a + a a from T", 40, last)).await.len(), rows);
    }
}

#[tokio::test]
async fn a_name_counts_as_its_definition_only_in_its_scope() {
    let sql = sql_with(Rows::default(), QueryOptions::default());
    let uses = list(101, |at| format!("(select count(*) from state) a{at}"));
    assert_eq!(sql.rows(&format!("with state as (select 1) select {uses}")).await.len(), 1);
    let outside = sql.ask(&format!("select (with state as (select 1) select * from state), {uses}")).await;
    assert!(matches!(&outside, Err(QueryError::Refused(text)) if text.contains("reads of tables")), "{outside:?}");
}

#[tokio::test]
async fn lists_of_tuples_and_values_at_the_limit_are_accepted() {
    let sql = sql_with(Rows::default(), QueryOptions::default());
    let step = format!("select a from T where (a, a) not in ({})", list(160, |at| format!("({at}, 1)")));
    assert_eq!(sql.rows(&chain(&step, 3, "select count(*) from T")).await.len(), 1);
    let value = |bytes: usize| format!("select count(*) from state where value_utf8 = '{}'", "x".repeat(bytes));
    assert_eq!(sql.rows(&value(16 << 10)).await.len(), 1);
    let refused = sql.ask(&value((16 << 10) + 1)).await;
    assert!(matches!(&refused, Err(QueryError::Refused(text)) if text.contains("16384 bytes")), "{refused:?}");
}

#[tokio::test]
async fn a_wide_query_is_refused() {
    let sql = sql_with(Rows::default(), QueryOptions::default());
    for (columns, reason) in [
        (list(501, |at| at.to_string()), "500 columns"),
        (list(51, |at| format!("sum(index) over (order by index + {at})")), "window functions"),
        (list(5, |at| format!("'{}' a{at}", "x".repeat(16_000))), "constant columns"),
    ] {
        let refused = sql.ask(&format!("select {columns} from sys_journal")).await;
        assert!(matches!(&refused, Err(QueryError::Refused(text)) if text.contains(reason)), "{reason}: {refused:?}");
    }
}

/// It would compute for days.
#[tokio::test]
async fn a_chain_of_unnests_ends_with_its_timeout() {
    let options = QueryOptions { concurrent_max: 1, timeout: Duration::from_secs(1), ..QueryOptions::default() };
    let sql = sql_with(Rows::default(), options);
    let step = format!("select unnest(make_array({})) a from T", list(50, |_| "a".to_owned()));
    let query = chain(&step, 8, "select count(*) from T").replace("index a from sys_journal", "1 a");
    assert!(matches!(sql.ask(&query).await, Err(QueryError::TimedOut(_))));
    while let Err(QueryError::Overloaded(_)) = sql.ask("select 1").await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
