//! Names an attempt in the whole cluster. Start at [`Origin`].

use std::collections::BTreeMap;
use std::fmt;

use abide_types::{DeploymentId, Epoch, InvocationId, PartitionId};

/// Names an attempt. The attempts of an invocation sort from the oldest to the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The invocation.
    pub invocation: InvocationId,
    /// The leader and the start that the attempt works for.
    pub assignment: Assignment,
    /// The number that its leader has given it.
    pub attempt: u64,
    /// Where it runs.
    pub deployment: DeploymentId,
    /// Its version of the service protocol.
    pub protocol: u16,
}

/// A leader, and one start of an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Assignment {
    /// The partition of the invocation.
    pub partition: PartitionId,
    /// The epoch of the leader.
    pub epoch: Epoch,
    /// Distinguishes successive invocations with the same ID, such as a workflow and its repair.
    pub incarnation: u64,
    /// Increases each time the invocation is started or resumed.
    pub start: u32,
}

/// The attempts that a leader looks for.
#[derive(Debug, Clone, Copy)]
pub enum Wanted {
    /// Those of a partition, which it takes over.
    Partition(PartitionId),
    /// Those of one invocation.
    Invocation(InvocationId),
}

impl Origin {
    /// Reads what [`fmt::Display`] has written. Later versions may append further fields.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        Some(Self {
            invocation: fields.next()?.parse().ok()?,
            assignment: Assignment {
                partition: PartitionId(fields.next()?.parse().ok()?),
                epoch: Epoch(fields.next()?.parse().ok()?),
                incarnation: fields.next()?.parse().ok()?,
                start: fields.next()?.parse().ok()?,
            },
            attempt: fields.next()?.parse().ok()?,
            deployment: fields.next()?.parse().ok()?,
            protocol: fields.next()?.parse().ok()?,
        })
    }

    /// Sorts before all attempts of an invocation.
    fn first_of(invocation: InvocationId) -> Self {
        let assignment = Assignment { partition: PartitionId(0), epoch: Epoch(0), incarnation: 0, start: 0 };
        Self { invocation, assignment, attempt: 0, deployment: DeploymentId(0), protocol: 0 }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { invocation, assignment, attempt, deployment, protocol } = self;
        let Assignment { partition: PartitionId(partition), epoch: Epoch(epoch), incarnation, start } = assignment;
        write!(formatter, "{invocation} {partition} {epoch} {incarnation} {start} {attempt} {deployment} {protocol}")
    }
}

impl Assignment {
    /// Whether this leader runs the start for which an attempt with the assignment `earlier` has worked.
    pub fn continues(&self, earlier: &Self) -> bool {
        earlier.epoch <= self.epoch && *self == Self { epoch: self.epoch, ..*earlier }
    }
}

impl Wanted {
    /// The wanted attempts among the keys of a map.
    pub fn select<T>(self, attempts: &BTreeMap<Origin, T>) -> Vec<Origin> {
        match self {
            Self::Partition(partition) => {
                attempts.keys().filter(|origin| origin.assignment.partition == partition).copied().collect()
            }
            Self::Invocation(invocation) => {
                let later = attempts.range(Origin::first_of(invocation)..).map(|(origin, _)| *origin);
                later.take_while(|origin| origin.invocation == invocation).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_types::PartitionKey;

    use super::*;

    const ASSIGNMENT: Assignment = Assignment { partition: PartitionId(3), epoch: Epoch(5), incarnation: 70, start: 2 };

    #[test]
    fn an_origin_survives_its_text() {
        let invocation = InvocationId::new(PartitionKey(1), [2; 16]);
        let origin =
            Origin { invocation, assignment: ASSIGNMENT, attempt: 9, deployment: DeploymentId(4), protocol: 7 };
        assert_eq!(Origin::parse(&origin.to_string()), Some(origin));
        assert_eq!(Origin::parse(&invocation.to_string()), None);
    }

    #[test]
    fn a_leader_continues_only_the_same_start_of_its_predecessors() {
        assert!(ASSIGNMENT.continues(&Assignment { epoch: Epoch(2), ..ASSIGNMENT }));
        assert!(!ASSIGNMENT.continues(&Assignment { epoch: Epoch(6), ..ASSIGNMENT }));
        assert!(!ASSIGNMENT.continues(&Assignment { incarnation: 69, ..ASSIGNMENT }));
        assert!(!ASSIGNMENT.continues(&Assignment { start: 1, ..ASSIGNMENT }));
    }
}
