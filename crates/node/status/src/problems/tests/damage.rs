//! The files of partition stores are damaged, or their messages cannot be read.

use abide_rpc::proto::cluster::UnreadableMessage;

use super::{found, healthy, status};
use crate::problems::find::all;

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

#[test]
fn a_replica_that_no_longer_copies_its_store_does_not_advise_to_wait() {
    let mut cluster = healthy();
    let replica = &mut status(&mut cluster, 3).replicas[0];
    replica.state = "stopped".to_owned();
    replica.damage = "a block is damaged".to_owned();
    replica.problem = "the partition store was rebuilt 3 times and is damaged again: check the disk".to_owned();
    let problem = &all(&cluster)[0];
    assert_eq!(problem.code, "replica-stopped");
    assert!(problem.advice.starts_with("check the disk"), "{problem:?}");
}

#[test]
fn an_unreadable_message_names_the_leaders_of_both_ends() {
    let mut cluster = healthy();
    let message = UnreadableMessage { from: 1, to: 0, cause: "this version does not know its kind".to_owned() };
    status(&mut cluster, 1).replicas[0].unreadable_messages.push(message);
    assert_eq!(found(&cluster), ["critical messages-unreadable: N1, partition 0, partition 1"]);
    let problem = &all(&cluster)[0];
    assert!(problem.message.starts_with("N1 (n1) cannot read a message from partition 1 to partition 0"));
    assert!(problem.advice.contains("`abidectl partitions move 0,1 --to NODE`"), "{problem:?}");
}

#[test]
fn a_refused_deletion_is_a_warning_with_its_cause() {
    let mut cluster = healthy();
    let cause = "cannot delete the former store: its history is not proven";
    let refused = abide_rpc::proto::cluster::RefusedDeletion { partition: 1, cause: cause.to_owned() };
    status(&mut cluster, 2).refused_deletions.push(refused);
    assert_eq!(found(&cluster), ["warning deletion-refused: N2, partition 1"]);
    let message = &all(&cluster)[0].message;
    assert_eq!(*message, format!("N2 (n2) keeps data of partition 1 that it was about to delete: {cause}"));
}
