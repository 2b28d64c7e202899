//! A join of a few invocations with journals reads only their journals, and returns the same as with a scan.

use abide_query::QueryOptions;
use abide_service_protocol::RawEntry;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Status;
use bytes::Bytes;
use serde_json::Value;

use crate::fixture::{CREATED, Rows, Sql, id_of, sql_with, target};

/// The number of stored invocations, which is more than a join looks up.
const INVOCATIONS: u32 = 1200;
/// Neither a condition nor the IDs can be moved below a limit.
const PLAIN: &str = "(select id, index from sys_journal limit 1000000)";
const CONDITIONS: [(&str, usize); 5] = [
    ("target_service_key = 'k7'", 1),
    ("target_service_key in ('k7', 'k8', 'k9')", 3),
    ("target_service_key like '%99'", 12),
    ("target_service_key = 'none'", 0),
    ("target_handler_name = 'h'", INVOCATIONS as usize),
];

/// The invocation with the key `k{n}` has `n % 3` entries.
fn sql() -> Sql {
    let mut rows = Rows::default();
    for number in 0..INVOCATIONS {
        let target = target("O", Some(&format!("k{number}")), "h");
        let id = rows.invocation(number.into(), &target, Status::Completed, |row| row.completed_at = CREATED);
        for index in 0..number % 3 {
            rows.entry(id, index, RawEntry::input(Vec::new(), Bytes::new()));
        }
    }
    sql_with(rows, QueryOptions::default())
}

/// The rows of a query, and whether it has read all journals of a partition.
async fn ask(sql: &Sql, text: &str) -> (Vec<Value>, bool) {
    sql.partitions.forget_scans();
    let rows = sql.rows(text).await;
    let scans = sql.partitions.scans();
    let has_scanned = scans.iter().any(|(_, scan)| scan.ranges[0].start == keys::table_start(Table::Journal));
    (rows, has_scanned)
}

#[tokio::test]
async fn a_join_reads_only_the_journals_of_a_few_invocations() {
    let sql = sql();
    for (condition, matches) in CONDITIONS {
        let matching = format!("select id from sys_invocation where {condition}");
        assert_eq!(sql.rows(&matching).await.len(), matches, "{condition}");
        for query in [
            format!("select i.id, j.index from sys_invocation i join JOURNAL j on j.id = i.id where {condition}"),
            format!("select i.id, j.index from JOURNAL j join sys_invocation_status i using (id) where {condition}"),
            format!("select i.id, j.index from sys_invocation i left join JOURNAL j using (id) where {condition}"),
            format!("select j.id, j.index from JOURNAL j where j.id in ({matching})"),
            format!("select i.id, 0 from ({matching}) i where not exists (select 1 from JOURNAL j where j.id = i.id)"),
        ] {
            let text = |journal| format!("{} order by 1, 2", query.replace("JOURNAL", journal));
            let (expected, has_scanned) = ask(&sql, &text(PLAIN)).await;
            assert!(has_scanned || matches == 0, "{}", text(PLAIN));
            let is_large = matches == INVOCATIONS as usize;
            assert_eq!(ask(&sql, &text("sys_journal")).await, (expected, is_large), "{query}");
        }
    }
}

#[tokio::test]
async fn a_join_that_names_an_id_reads_each_table_once() {
    let sql = sql();
    let id = id_of(&target("O", Some("k8"), "h"), 8);
    for join in ["join", "left join"] {
        let text =
            format!("select j.index from sys_invocation i {join} sys_journal j on j.id = i.id where i.id = '{id}'");
        let (rows, has_scanned) = ask(&sql, &text).await;
        assert_eq!((rows.len(), has_scanned), (2, false), "{text}");
        assert_eq!(sql.partitions.scans().len(), 2, "{text}");
    }
}

#[tokio::test]
async fn a_join_keeps_the_entries_of_other_invocations_if_it_returns_them() {
    let sql = sql();
    let one = "(select id from sys_invocation where target_service_key = 'k8')";
    let all = i64::from(INVOCATIONS);
    for (from, entries) in [
        (format!("sys_journal j left join {one} i using (id)"), all),
        (format!("{one} i right join sys_journal j using (id)"), all),
        (format!("{one} i full join sys_journal j using (id)"), all),
        (format!("sys_journal where id not in {one}"), all - 2),
        (format!("{one} i join sys_journal j on j.id != i.id"), all - 2),
    ] {
        assert_eq!(sql.rows(&format!("select 1 from {from}")).await.len() as i64, entries, "{from}");
    }
}
