//! Each change of the data directory is synced before the next step relies on it.

use std::fs;

use abide_disk_trace::trace;

use super::{data_dir, outdated};

#[test]
fn a_new_directory_and_its_owner_are_synced() {
    let calls = trace(|root| {
        let node = root.join("data/node");
        let _held = data_dir::hold(&node).unwrap();
        data_dir::prepare(&node, "local", "node").unwrap();
        data_dir::claim(&node, 7, &[]).unwrap();
    });
    let directories = ["mkdir data", "sync .", "mkdir data/node", "sync data"];
    let marker = ["write */node.tmp", "sync */node.tmp", "rename */node.json", "sync data/node"];
    calls.assert_order(&[directories, marker, marker].concat());
}

#[test]
fn the_order_to_move_outdated_stores_lasts_until_their_move_is_synced() {
    let calls = trace(|node| {
        fs::create_dir(node.join("log")).unwrap();
        outdated::mark(node, 0xab).unwrap();
        outdated::move_aside(node).unwrap();
    });
    calls.assert_order(&[
        "sync outdated.new",
        "rename outdated.new outdated",
        "sync .",
        "mkdir outdated-*ab",
        "sync .",
        "rename log outdated-*ab/log",
        "sync outdated-*ab",
        "sync .",
        "rename outdated replaces",
        "sync .",
    ]);
}
