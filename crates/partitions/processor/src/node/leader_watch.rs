//! Tells the partition client which node leads each partition.

use std::sync::Arc;

use abide_metadata::View;
use abide_partition_client::{Leader, Leaders};
use abide_supervisor::guard;
use tokio::sync::watch;

/// Follows the partition table until the metadata client or all receivers are dropped.
pub(crate) fn watch_leaders(mut views: watch::Receiver<Arc<View>>) -> watch::Receiver<Leaders> {
    let (sender, leaders) = watch::channel(leaders_of(&views.borrow_and_update()));
    tokio::spawn(guard("partition leaders", async move {
        loop {
            tokio::select! {
                changed = views.changed() => if changed.is_err() {
                    return;
                },
                () = sender.closed() => return,
            }
            let now = leaders_of(&views.borrow_and_update());
            sender.send_if_modified(|leaders| {
                let changed = *leaders != now;
                *leaders = now;
                changed
            });
        }
    }));
    leaders
}

fn leaders_of(view: &View) -> Leaders {
    let entries = view.partition_table.partitions.iter();
    entries
        .filter_map(|(partition, entry)| {
            let node = entry.leader?.node;
            let epoch = entry.epoch;
            Some((*partition, Leader { node, epoch }))
        })
        .collect()
}
