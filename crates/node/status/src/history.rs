//! The last leader changes, node failures and problems of the cluster, as this node noticed them.
//!
//! Kept in memory only. `background` records the events, and the admin API shows them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use abide_admin_ports::{ClusterEvent, ClusterEventKind};
use abide_rpc::proto::cluster::Problem;
use abide_types::{NodeId, PartitionId, Timestamp};

/// Older events are forgotten.
const MAX_EVENTS: usize = 1000;

/// The events, the oldest first.
#[derive(Default)]
pub struct ClusterHistory {
    events: Mutex<VecDeque<ClusterEvent>>,
}

impl ClusterHistory {
    /// Records that a partition has another leader.
    pub fn leader_changed(&self, partition: PartitionId, from: Option<NodeId>, to: NodeId) {
        let message = match from {
            Some(from) if from != to => {
                format!("{to} leads partition {partition} instead of {from}")
            }
            Some(_) => format!("{to} leads partition {partition} again after a restart"),
            None => format!("{to} leads partition {partition}"),
        };
        self.record(ClusterEvent {
            partition: Some(partition),
            node: Some(to),
            from,
            ..event(ClusterEventKind::LeaderChanged, message)
        });
    }

    /// Records that a node failed, or that it is reachable again.
    pub fn node_changed(&self, node: NodeId, failed: bool) {
        let (kind, message) = if failed {
            (ClusterEventKind::NodeFailed, format!("{node} has failed"))
        } else {
            (ClusterEventKind::NodeReturned, format!("{node} is reachable again"))
        };
        self.record(ClusterEvent { node: Some(node), ..event(kind, message) });
    }

    /// Records that a problem appeared, or that it is resolved.
    pub(crate) fn problem_changed(&self, problem: &Problem, resolved: bool) {
        let kind = if resolved { ClusterEventKind::ProblemResolved } else { ClusterEventKind::Problem };
        self.record(ClusterEvent {
            code: Some(problem.code.clone()),
            subjects: problem.subjects.clone(),
            values: problem.values.clone(),
            ..event(kind, problem.message.clone())
        });
    }

    /// The events after the one with this number.
    pub fn after(&self, number: u64) -> Vec<ClusterEvent> {
        let events = self.lock();
        let first = events.partition_point(|event| event.number <= number);
        events.range(first..).cloned().collect()
    }

    /// Numbers follow the clock, so that they keep increasing when the node restarts, and so that a client can continue
    /// at another node.
    fn record(&self, mut event: ClusterEvent) {
        let mut events = self.lock();
        let next = events.back().map_or(0, |last| last.number + 1);
        event.number = event.at.0.max(next);
        if events.len() == MAX_EVENTS {
            events.pop_front();
        }
        events.push_back(event);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<ClusterEvent>> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn event(kind: ClusterEventKind, message: String) -> ClusterEvent {
    ClusterEvent {
        number: 0,
        at: Timestamp::from_system(abide_clock::time_of_day()),
        kind,
        partition: None,
        node: None,
        from: None,
        code: None,
        subjects: Vec::new(),
        values: BTreeMap::new(),
        message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_reads_each_event_once() {
        let history = ClusterHistory::default();
        for partition in 0..3 {
            history.leader_changed(PartitionId(partition), Some(NodeId(1)), NodeId(2));
        }
        let events = history.after(0);
        assert_eq!(events.len(), 3);
        assert_eq!(events[0].message, "N2 leads partition 0 instead of N1");
        let rest = history.after(events[1].number);
        assert_eq!(rest, events[2..]);
        assert!(history.after(events[2].number).is_empty());
    }

    #[test]
    fn old_events_are_forgotten() {
        let history = ClusterHistory::default();
        for number in 0..=MAX_EVENTS {
            let problem = Problem { message: number.to_string(), ..Problem::default() };
            history.problem_changed(&problem, false);
        }
        let events = history.after(0);
        assert_eq!(events.len(), MAX_EVENTS);
        assert_eq!(events[0].message, "1");
    }
}
