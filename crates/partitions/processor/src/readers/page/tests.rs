//! Pages have the same rows, however they are found.

use abide_partition_client::rows::only_key;
use abide_partition_store::PartitionStore;
use abide_partition_store::{PartitionStores, StoreOptions};
use abide_state_machine::proto::{self as state, Status};
use abide_types::{InvocationId, Lsn, PartitionId, PartitionKey};
use prost::Message as _;

use super::*;

#[test]
fn pages_of_any_size_show_each_packed_entry_as_a_row() {
    let dir = tempfile::tempdir().unwrap();
    let stores = PartitionStores::open(dir.path(), StoreOptions::default()).unwrap();
    let mut store = stores.partition(PartitionId(0)).unwrap();
    let id = InvocationId::new(PartitionKey(1), [2; 16]);
    let entry = |ty: u32| state::JournalEntry { ty, ..Default::default() };
    let packed = vec![entry(1), entry(2), entry(3)];
    let first = state::JournalEntry { packed, ..entry(0) };
    store.put(keys::journal(&id, 0), first.encode_to_vec());
    store.put(keys::journal(&id, 4), entry(4).encode_to_vec());
    store.set_applied(Lsn(1));
    for (indexes, rows_max) in [(0..5, 1), (0..5, 3), (2..5, 9), (1..3, 1), (4..5, 1)] {
        let range = keys::journal(&id, indexes.start)..keys::journal(&id, indexes.end);
        let mut request = ScanRequest { ranges: vec![range], rows_max, bytes_max: BYTES_MAX, ..ScanRequest::default() };
        let mut found = Vec::new();
        loop {
            let page = read_page(&store.reader(), &request).unwrap();
            assert!(page.rows.len() <= rows_max);
            found.extend(page.rows.into_iter().map(|row| (row.key, row.value)));
            let Some(next) = page.next else { break };
            request.continue_at(&next);
        }
        let row = |index| (keys::journal(&id, index), entry(index).encode_to_vec().into());
        assert_eq!(found, indexes.map(row).collect::<Vec<_>>());
    }
}

#[test]
fn state_above_the_limit_of_a_request_shows_only_its_size() {
    let dir = tempfile::tempdir().unwrap();
    let stores = PartitionStores::open(dir.path(), StoreOptions::default()).unwrap();
    let mut store = stores.partition(PartitionId(0)).unwrap();
    for (name, value) in [("a", ""), ("b", "12"), ("c", "123")] {
        store.put(keys::state("Cart", "ada", name.as_bytes()), Bytes::from(value));
    }
    store.set_applied(Lsn(1));
    for (value_bytes_max, expected) in [
        (None, [("", 0), ("12", 0), ("123", 0)]),
        (Some(2), [("", 0), ("12", 0), ("", 3)]),
        (Some(0), [("", 0), ("", 2), ("", 3)]),
    ] {
        let ranges = vec![keys::table_start(Table::State)..keys::table_end(Table::State)];
        let request = ScanRequest { ranges, value_bytes_max, rows_max: 9, bytes_max: BYTES_MAX, ..Default::default() };
        let rows = read_page(&store.reader(), &request).unwrap().rows;
        let shown = Vec::from_iter(rows.iter().map(|row| (str::from_utf8(&row.value).unwrap(), row.omitted_bytes)));
        assert_eq!(shown, expected);
    }
}

/// A number that looks random, and is the same in each run.
fn mixed(seed: u64, number: u64) -> u64 {
    let mixed = (seed << 32 | number).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

/// Writes or replaces an invocation and its rows in the indexes. About one in `rarity` is unfinished, and one has failed.
fn put_invocation(store: &mut PartitionStore, id: &InvocationId, random: u64, rarity: u64) {
    let success = state::Outcome { outcome: Some(state::outcome::Outcome::Success("1".into())) };
    let (status, outcome) = match (random >> 8) % rarity {
        0 => ([Status::Suspended, Status::Paused][(random >> 40) as usize % 2], None),
        1 => (Status::Completed, Some(state::Outcome::failed(500, "no"))),
        _ => (Status::Completed, Some(success)),
    };
    let row = state::Invocation { status: status.into(), outcome, ..Default::default() };
    for (key, is_in_index) in
        [(keys::unfinished(id), status != Status::Completed), (keys::failed(id), row.has_failed())]
    {
        if is_in_index { store.put(key, Bytes::new()) } else { store.delete(key) }
    }
    store.put(keys::invocation(id), row.encode_to_vec());
}

/// A store whose invocations are in files, in the overlay, and in both.
fn store_with_invocations(stores: &std::sync::Arc<PartitionStores>, seed: u64, rarity: u64) -> PartitionStore {
    let mut store = stores.partition(PartitionId(seed as u16)).unwrap();
    store.put(keys::table_start(Table::Unfinished), Bytes::new());
    store.put(keys::table_start(Table::Failed), 0_u64.to_be_bytes().to_vec());
    let id = |number| InvocationId::new(PartitionKey(mixed(seed, number)), [u8::MAX; 16]);
    for number in 0..3000 {
        put_invocation(&mut store, &id(number), mixed(seed, number + 10_000), rarity);
    }
    store.set_applied(Lsn(1));
    store.flush().unwrap();
    for number in 2000..4000 {
        put_invocation(&mut store, &id(number), mixed(seed, number + 20_000), rarity);
    }
    for number in 1900..2100 {
        for key in [keys::invocation, keys::unfinished, keys::failed] {
            store.delete(key(&id(number)));
        }
    }
    store.set_applied(Lsn(2));
    store
}

/// The keys and values of all pages.
fn read_all(store: &PartitionStore, mut request: ScanRequest) -> Vec<(Bytes, Bytes)> {
    let mut found = Vec::new();
    loop {
        let page = read_page(&store.reader(), &request).unwrap();
        assert!(page.rows.len() <= request.rows_max);
        found.extend(page.rows.into_iter().map(|row| (row.key, row.value)));
        let Some(next) = page.next else { return found };
        request.continue_at(&next);
    }
}

fn all_invocations(rows_max: usize) -> ScanRequest {
    let ranges = vec![keys::table_start(Table::Invocation)..keys::table_end(Table::Invocation)];
    ScanRequest { ranges, rows_max, bytes_max: BYTES_MAX, ..ScanRequest::default() }
}

#[test]
fn indexes_and_lookups_return_the_rows_of_a_plain_scan() {
    let dir = tempfile::tempdir().unwrap();
    let stores = PartitionStores::open(dir.path(), StoreOptions::default()).unwrap();
    for (seed, rarity) in (0..).zip([2, 7, 12, 60, 5000]) {
        let store = store_with_invocations(&stores, seed, rarity);
        let all = read_all(&store, all_invocations(ROWS_MAX));
        assert_eq!(all.len(), 3800);
        let filters = [
            (vec![Status::Paused], false),
            (vec![Status::Paused, Status::Suspended], false),
            (vec![Status::Completed], true),
            (vec![], true),
        ];
        for ((statuses, only_failures), rows_max) in filters.iter().flat_map(|filter| [(filter, 7), (filter, 1000)]) {
            let request =
                ScanRequest { statuses: statuses.clone(), only_failures: *only_failures, ..all_invocations(rows_max) };
            let matches = |(_, value): &&(Bytes, Bytes)| {
                let row = state::Invocation::decode(value.clone()).unwrap();
                request.has_status(row.status()) && (row.status() != Status::Completed || row.has_failed())
            };
            let expected: Vec<_> = all.iter().filter(matches).cloned().collect();
            assert_eq!(read_all(&store, request.clone()), expected, "seed {seed}: {statuses:?}");

            let middle = vec![all[700].0.clone()..all[3100].0.clone()];
            let expected: Vec<_> = all[700..3100].iter().filter(matches).cloned().collect();
            assert_eq!(read_all(&store, ScanRequest { ranges: middle, ..request }), expected, "seed {seed}");
        }
        let keys = (0..4000).map(|number| InvocationId::new(PartitionKey(mixed(seed, number)), [u8::MAX; 16]));
        let keys = std::collections::BTreeSet::from_iter(keys.map(|id| keys::invocation(&id)));
        let lookups = ScanRequest { ranges: keys.into_iter().map(only_key).collect(), ..all_invocations(1500) };
        assert_eq!(read_all(&store, lookups), all, "seed {seed}");
    }
}

#[test]
fn an_index_is_used_only_while_it_is_complete_and_has_few_of_the_rows() {
    let dir = tempfile::tempdir().unwrap();
    let stores = PartitionStores::open(dir.path(), StoreOptions::default()).unwrap();
    let request = ScanRequest { statuses: vec![Status::Completed], only_failures: true, ..all_invocations(ROWS_MAX) };
    let examined = |store: &PartitionStore| {
        let reader = store.reader();
        let mut page = Page::new(&reader, &request);
        page.add_ranges().unwrap();
        page.examined
    };
    assert!(examined(&store_with_invocations(&stores, 0, 2)) > 1000);
    let mut store = store_with_invocations(&stores, 1, 100);
    assert!(examined(&store) < 100);
    store.put(keys::table_start(Table::Failed), u64::MAX.to_be_bytes().to_vec());
    store.set_applied(Lsn(3));
    assert!(examined(&store) > 1000);
}
