//! The files of partition stores are damaged.

use super::{found, healthy, status};

#[test]
fn a_damaged_store_is_critical_only_without_an_intact_replica() {
    let mut cluster = healthy();
    let mut damage = |node| {
        status(&mut cluster, node).replicas[0].damage = "a block is damaged".to_owned();
        let mut problems = found(&cluster);
        problems.retain(|problem| problem.contains("store-damaged"));
        problems
    };
    assert_eq!(damage(3), ["warning store-damaged: N3, partition 0"]);
    assert_eq!(damage(2).len(), 2);
    let last = |node| format!("critical last-store-damaged: N{node}, partition 0");
    assert_eq!(damage(1), [1, 2, 3].map(last));
}
