//! Names an attempt in the whole cluster. Start at [`Origin`].

use std::collections::BTreeMap;
use std::fmt;

use abide_types::{CodeVersion, DeploymentId, Epoch, InvocationId, PartitionId};

/// Marks an attempt's number in the text of an [`Origin`] whose lower half is a code version.
const HAS_CODE_VERSION: u64 = 1 << 63;

/// Names an attempt. The attempts of an invocation sort from the oldest to the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The invocation.
    pub invocation: InvocationId,
    /// The leader and the start that the attempt works for.
    pub assignment: Assignment,
    /// The number that its leader has given it. With a code version, it is below [`Self::ATTEMPTS_MAX`].
    pub attempt: u64,
    /// Where it runs.
    pub deployment: DeploymentId,
    /// Its version of the service protocol.
    pub protocol: u16,
    /// The code version that its handler has seen. The deployment does not tell, because it can be registered again.
    pub code_version: Option<CodeVersion>,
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
    /// How many numbers a leader has for its attempts.
    pub const ATTEMPTS_MAX: u64 = 1 << 31;

    /// Reads what [`fmt::Display`] has written. Later versions may append further fields.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        let invocation = fields.next()?.parse().ok()?;
        let assignment = Assignment {
            partition: PartitionId(fields.next()?.parse().ok()?),
            epoch: Epoch(fields.next()?.parse().ok()?),
            incarnation: fields.next()?.parse().ok()?,
            start: fields.next()?.parse().ok()?,
        };
        let (attempt, code_version) = unpack(fields.next()?.parse().ok()?);
        let deployment = fields.next()?.parse().ok()?;
        let protocol = fields.next()?.parse().ok()?;
        Some(Self { invocation, assignment, attempt, deployment, protocol, code_version })
    }

    /// Sorts before all attempts of an invocation.
    fn first_of(invocation: InvocationId) -> Self {
        let assignment = Assignment { partition: PartitionId(0), epoch: Epoch(0), incarnation: 0, start: 0 };
        Self { invocation, assignment, attempt: 0, deployment: DeploymentId(0), protocol: 0, code_version: None }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { invocation, assignment, attempt, deployment, protocol, code_version } = self;
        let attempt = pack(*attempt, *code_version);
        let Assignment { partition: PartitionId(partition), epoch: Epoch(epoch), incarnation, start } = assignment;
        write!(formatter, "{invocation} {partition} {epoch} {incarnation} {start} {attempt} {deployment} {protocol}")
    }
}

/// Puts a code version into the number of an attempt.
///
/// A runner parses an origin and writes it again, so a released one would drop a further field. A leader could then not
/// tell a tail without a version from one that has lost it.
fn pack(attempt: u64, code_version: Option<CodeVersion>) -> u64 {
    let Some(version) = code_version else { return attempt };
    assert!(attempt < Origin::ATTEMPTS_MAX, "the numbers of attempts leave room for the version");
    HAS_CODE_VERSION | (attempt << u32::BITS) | u64::from(version.get())
}

/// Reverses [`pack`].
fn unpack(number: u64) -> (u64, Option<CodeVersion>) {
    if number & HAS_CODE_VERSION == 0 {
        return (number, None);
    }
    let attempt = (number & !HAS_CODE_VERSION) >> u32::BITS;
    (attempt, CodeVersion::new(number as u32))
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
        let origin = Origin {
            invocation,
            assignment: ASSIGNMENT,
            attempt: 9,
            deployment: DeploymentId(4),
            protocol: 7,
            code_version: None,
        };
        assert_eq!(Origin::parse(&origin.to_string()), Some(origin));
        assert_eq!(Origin::parse(&invocation.to_string()), None);
    }

    #[test]
    fn a_code_version_fits_into_the_fields_that_older_runners_keep() {
        let plain = Origin::first_of(InvocationId::new(PartitionKey(1), [2; 16]));
        for (attempt, version) in [(0, 1), (9, 2), (Origin::ATTEMPTS_MAX - 1, u32::MAX), (1 << 40, 0)] {
            let origin =
                Origin { attempt, deployment: DeploymentId(4), code_version: CodeVersion::new(version), ..plain };
            let text = origin.to_string();
            assert_eq!(text.split(' ').count(), 8);
            assert_eq!(Origin::parse(&text), Some(origin));
        }
    }

    #[test]
    fn a_leader_continues_only_the_same_start_of_its_predecessors() {
        assert!(ASSIGNMENT.continues(&Assignment { epoch: Epoch(2), ..ASSIGNMENT }));
        assert!(!ASSIGNMENT.continues(&Assignment { epoch: Epoch(6), ..ASSIGNMENT }));
        assert!(!ASSIGNMENT.continues(&Assignment { incarnation: 69, ..ASSIGNMENT }));
        assert!(!ASSIGNMENT.continues(&Assignment { start: 1, ..ASSIGNMENT }));
    }
}
