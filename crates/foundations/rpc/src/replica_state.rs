//! The role and the state of a replica, which travel as text. Start at [`ReplicaStatus::state`].

use crate::proto::cluster::ReplicaStatus;

/// What a replica does for its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaRole {
    /// It leads, or is taking the log over.
    Leader,
    /// It applies the records of another replica.
    Follower,
    /// A role of a later version.
    Unknown,
}

/// How far a replica can do that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaState {
    /// It leads, or follows the log closely.
    Active,
    /// It is about to lead.
    TakingOver,
    /// It leads, but too few replicas answer for a commit.
    NoQuorum,
    /// It is far behind the log.
    CatchingUp,
    /// It replaces its store with a copy.
    Rebuilding,
    /// It applies no more records.
    Stopped,
    /// A state of a later version. Nothing may rely on such a replica.
    Unknown,
}

impl ReplicaRole {
    /// The name on the wire and in listings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Unknown => "unknown",
        }
    }
}

impl ReplicaState {
    /// The state with this name.
    pub fn named(name: &str) -> Self {
        let known = [Self::Active, Self::TakingOver, Self::NoQuorum, Self::CatchingUp, Self::Rebuilding, Self::Stopped];
        known.into_iter().find(|state| state.name() == name).unwrap_or(Self::Unknown)
    }

    /// The name on the wire and in listings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::TakingOver => "taking-over",
            Self::NoQuorum => "no-quorum",
            Self::CatchingUp => "catching-up",
            Self::Rebuilding => "rebuilding",
            Self::Stopped => "stopped",
            Self::Unknown => "unknown",
        }
    }

    /// Whether the store has the effects of all records up to its position, and can apply further ones.
    pub const fn has_usable_store(self) -> bool {
        match self {
            Self::Active | Self::TakingOver | Self::NoQuorum | Self::CatchingUp => true,
            Self::Rebuilding | Self::Stopped | Self::Unknown => false,
        }
    }

    /// Whether the replica could lead at once.
    pub const fn is_current(self) -> bool {
        matches!(self, Self::Active | Self::TakingOver | Self::NoQuorum)
    }
}

impl ReplicaStatus {
    /// The parsed role.
    pub fn role(&self) -> ReplicaRole {
        let known = [ReplicaRole::Leader, ReplicaRole::Follower];
        known.into_iter().find(|role| role.name() == self.role).unwrap_or(ReplicaRole::Unknown)
    }

    /// The parsed state.
    pub fn state(&self) -> ReplicaState {
        ReplicaState::named(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_relies_on_a_state_of_a_later_version() {
        let judged = ["active", "catching-up", "rebuilding", "splitting"].map(ReplicaState::named);
        assert_eq!(judged.map(ReplicaState::has_usable_store), [true, true, false, false]);
        assert_eq!(judged.map(ReplicaState::is_current), [true, false, false, false]);
    }
}
