//! Await trees: what a suspended handler waits for, and when it resumes.
//!
//! Up to version 6, a suspension lists notifications, and any of them resumes the handler. Since
//! version 7 it has a tree of combinators. Lists are converted to a tree of one node, so that only
//! trees are stored. Endpoints can nest trees deeply, so nothing here is recursive.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::notification::NotificationId;
use crate::proto;

/// The default limit for the depth of a tree.
pub const DEFAULT_DEPTH_MAX: usize = 1000;

/// The maximum encoded length of a tree. A decoded tree takes up to about thirty times as much
/// memory.
pub const LENGTH_MAX: usize = 1024 * 1024;

/// When a node of the tree is completed, and with what outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Combinator {
    /// Unknown to this version: completed by any child, with an open outcome.
    Unknown,
    /// The first completed child.
    FirstCompleted,
    /// All children completed, whatever their outcomes.
    AllCompleted,
    /// The first success, or the failure of all.
    FirstSucceededOrAllFailed,
    /// The first failure, or the success of all.
    AllSucceededOrFirstFailed,
}

impl Combinator {
    fn from_wire(number: i32) -> Self {
        match number {
            1 => Self::FirstCompleted,
            2 => Self::AllCompleted,
            3 => Self::FirstSucceededOrAllFailed,
            4 => Self::AllSucceededOrFirstFailed,
            _ => Self::Unknown,
        }
    }
}

/// Why an await tree is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AwaitError {
    /// It cannot be decoded.
    #[error("cannot decode the await tree: {0}")]
    Malformed(String),
    /// It is nested too deeply.
    #[error("await tree is nested deeper than {0}")]
    TooDeep(usize),
    /// It is longer than [`LENGTH_MAX`].
    #[error("await tree has {0} bytes, the limit is {LENGTH_MAX}")]
    TooLong(usize),
    /// It contains no notification.
    #[error("the await tree is empty")]
    Empty,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Node {
    combinator: Combinator,
    /// The index of the parent node, which is smaller than the node's own. The root refers to
    /// itself.
    parent: usize,
    leaves: Vec<NotificationId>,
}

/// The notifications that a handler waits for, combined in a tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Await {
    bytes: Bytes,
    /// Parents precede their children. The root is the first node, so the list is never empty.
    nodes: Vec<Node>,
}

/// The state of a node or leaf.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Pending,
    Success,
    Failure,
    /// Completed, but only the endpoint can determine the outcome.
    Undecided,
}

/// The number of children in each state.
#[derive(Debug, Clone, Copy, Default)]
struct LeafCounts {
    pending: usize,
    success: usize,
    failure: usize,
    undecided: usize,
}

impl LeafCounts {
    fn of(&mut self, state: State) -> &mut usize {
        match state {
            State::Pending => &mut self.pending,
            State::Success => &mut self.success,
            State::Failure => &mut self.failure,
            State::Undecided => &mut self.undecided,
        }
    }

    fn state(self, combinator: Combinator) -> State {
        let completed = self.success + self.failure + self.undecided;
        match combinator {
            Combinator::Unknown if completed > 0 => State::Undecided,
            Combinator::Unknown => State::Pending,
            Combinator::FirstCompleted => match (self.success, self.failure, self.undecided) {
                (0, 0, 0) => State::Pending,
                (_, 0, 0) => State::Success,
                (0, _, 0) => State::Failure,
                // The order of completion is not known here. A spurious wake-up is harmless, a
                // missed one blocks the handler.
                _ => State::Undecided,
            },
            Combinator::AllCompleted if self.pending == 0 => State::Success,
            Combinator::AllCompleted => State::Pending,
            Combinator::FirstSucceededOrAllFailed => self.first_or_all(self.success, State::Success, State::Failure),
            Combinator::AllSucceededOrFirstFailed => self.first_or_all(self.failure, State::Failure, State::Success),
        }
    }

    fn first_or_all(self, first: usize, on_first: State, on_all: State) -> State {
        if first > 0 {
            on_first
        } else if self.undecided > 0 {
            State::Undecided
        } else if self.pending == 0 {
            on_all
        } else {
            State::Pending
        }
    }
}

impl Await {
    /// Decodes a stored tree. Its depth was checked before it was stored.
    pub fn decode(bytes: Bytes) -> Result<Self, AwaitError> {
        Self::decode_within(bytes, LENGTH_MAX)
    }

    /// Decodes field 4 of a suspension of version 7, with a maximum depth of `depth_max`.
    pub fn decode_within(bytes: Bytes, depth_max: usize) -> Result<Self, AwaitError> {
        if bytes.len() > LENGTH_MAX {
            return Err(AwaitError::TooLong(bytes.len()));
        }
        let mut nodes: Vec<Node> = Vec::new();
        // The encoded node, its parent and its depth. Parents are always decoded before their
        // children.
        let mut unread = vec![(bytes.clone(), 0, 1)];
        let mut has_leaf = false;
        while let Some((bytes, parent, depth)) = unread.pop() {
            if depth > depth_max {
                return Err(AwaitError::TooDeep(depth_max));
            }
            let future = proto::Future::decode(bytes).map_err(|error| AwaitError::Malformed(error.to_string()))?;
            let index = nodes.len();
            unread.extend(future.nested_futures.into_iter().map(|nested| (nested, index, depth + 1)));
            let leaves: Vec<_> = future
                .waiting_completions
                .into_iter()
                .map(NotificationId::Completion)
                .chain(future.waiting_signals.into_iter().map(NotificationId::Signal))
                .chain(future.waiting_named_signals.into_iter().map(NotificationId::NamedSignal))
                .collect();
            has_leaf |= !leaves.is_empty();
            nodes.push(Node { combinator: Combinator::from_wire(future.combinator_type), parent, leaves });
        }
        if has_leaf { Ok(Self { bytes, nodes }) } else { Err(AwaitError::Empty) }
    }

    /// The tree for a suspension up to version 6: any of the notifications resumes the handler.
    pub fn any_of(ids: impl IntoIterator<Item = NotificationId>) -> Result<Self, AwaitError> {
        let mut future = proto::Future::default();
        for id in ids {
            match id {
                NotificationId::Completion(id) => future.waiting_completions.push(id),
                NotificationId::Signal(index) => future.waiting_signals.push(index),
                NotificationId::NamedSignal(name) => future.waiting_named_signals.push(name),
            }
        }
        Self::decode(future.encode_to_vec().into())
    }

    /// The encoded form, which is stored.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The encoded form, which is stored.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// All notifications in the tree, in unspecified order and possibly repeated.
    pub fn leaves(&self) -> impl Iterator<Item = &NotificationId> {
        self.nodes.iter().flat_map(|node| &node.leaves)
    }

    /// The highest index of an awakeable in the tree, or 0.
    pub fn last_awakeable(&self) -> u32 {
        let awakeables = self.leaves().filter_map(NotificationId::awakeable);
        awakeables.max().unwrap_or(0)
    }

    /// Whether the handler has to resume. `lookup` returns whether a notification in the journal is
    /// a failure, or `None` if it is not in the journal.
    pub fn is_satisfied(&self, mut lookup: impl FnMut(&NotificationId) -> Option<IsFailure>) -> bool {
        let mut progress = Progress::new(self);
        for leaf in self.leaves() {
            if let Some(failure) = lookup(leaf) {
                progress.complete(leaf, failure);
            }
        }
        progress.is_satisfied()
    }

    /// Whether these notifications resume the handler, whatever their outcomes are and whichever others have arrived.
    pub fn is_settled_by(&self, has_arrived: impl Fn(&NotificationId) -> bool) -> bool {
        // For each node, whether any of its children is settled, and whether all are.
        let of_leaves = |node: &Node| (node.leaves.iter().any(&has_arrived), node.leaves.iter().all(&has_arrived));
        let mut children: Vec<_> = self.nodes.iter().map(of_leaves).collect();
        let mut is_settled = false;
        for (index, node) in self.nodes.iter().enumerate().rev() {
            let (any, all) = children[index];
            is_settled =
                if matches!(node.combinator, Combinator::Unknown | Combinator::FirstCompleted) { any } else { all };
            let (any_sibling, all_siblings) = &mut children[node.parent];
            *any_sibling |= is_settled;
            *all_siblings &= is_settled;
        }
        is_settled
    }
}

/// The evaluation of a tree while its notifications arrive one after the other. A notification
/// costs only the path to the root.
#[derive(Debug, Clone)]
pub struct Progress {
    nodes: Vec<NodeProgress>,
    /// The nodes that wait for each notification. A node that names it twice is listed twice.
    waiting: BTreeMap<NotificationId, Vec<usize>>,
}

#[derive(Debug, Clone)]
struct NodeProgress {
    combinator: Combinator,
    parent: usize,
    counts: LeafCounts,
}

impl Progress {
    /// The evaluation of a tree without any notification.
    pub fn new(tree: &Await) -> Self {
        let mut waiting = BTreeMap::<_, Vec<_>>::new();
        let node = |(index, node): (usize, &Node)| {
            for leaf in &node.leaves {
                waiting.entry(leaf.clone()).or_default().push(index);
            }
            NodeProgress {
                combinator: node.combinator,
                parent: node.parent,
                counts: LeafCounts { pending: node.leaves.len(), ..LeafCounts::default() },
            }
        };
        let mut nodes: Vec<_> = tree.nodes.iter().enumerate().map(node).collect();
        for index in (1..nodes.len()).rev() {
            let parent = nodes[index].parent;
            let state = nodes[index].state();
            *nodes[parent].counts.of(state) += 1;
        }
        Self { nodes, waiting }
    }

    /// Adds a notification. Only the first one with an id counts.
    pub fn complete(&mut self, id: &NotificationId, IsFailure(failed): IsFailure) {
        let state = if failed { State::Failure } else { State::Success };
        for index in self.waiting.remove(id).unwrap_or_default() {
            self.change(index, State::Pending, state);
        }
    }

    /// Changes the state of a child of `index`, and of the nodes above that depend on it.
    fn change(&mut self, mut index: usize, mut from: State, mut to: State) {
        while from != to {
            let node = &mut self.nodes[index];
            let before = node.state();
            *node.counts.of(from) -= 1;
            *node.counts.of(to) += 1;
            from = before;
            to = node.state();
            if index == 0 {
                return;
            }
            index = node.parent;
        }
    }

    /// Whether the handler has to resume.
    pub fn is_satisfied(&self) -> bool {
        // A tree has a root.
        self.nodes[0].state() != State::Pending
    }

    /// The notifications that the tree names and that have not arrived.
    pub fn awaited(&self) -> impl Iterator<Item = &NotificationId> {
        self.waiting.keys()
    }

    /// Whether the tree names this notification and it has not arrived.
    pub fn awaits(&self, id: &NotificationId) -> bool {
        self.waiting.contains_key(id)
    }

    /// The number of notifications that have not arrived.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether all notifications have arrived.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl NodeProgress {
    fn state(&self) -> State {
        self.counts.state(self.combinator)
    }
}

/// Whether a notification contains a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IsFailure(pub bool);

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Parses a tree such as `first(all(1 2) s1)`, with the combinators `any`, `first`, `all`,
    /// `success` and `failure`.
    fn tree(text: &str) -> proto::Future {
        let mut stack = vec![proto::Future::default()];
        for word in text.replace('(', " ( ").replace(')', " ) ").split_whitespace() {
            match word {
                "(" => {}
                ")" => {
                    let done = stack.pop().unwrap();
                    let parent = stack.last_mut().unwrap();
                    parent.nested_futures.push(done.encode_to_vec().into());
                }
                "any" | "first" | "all" | "success" | "failure" => stack.push(proto::Future {
                    combinator_type: match word {
                        "any" => 0,
                        "first" => 1,
                        "all" => 2,
                        "success" => 3,
                        _ => 4,
                    },
                    ..Default::default()
                }),
                leaf => {
                    let node = stack.last_mut().unwrap();
                    match leaf.strip_prefix('s') {
                        Some(signal) => node.waiting_signals.push(signal.parse().unwrap()),
                        None => node.waiting_completions.push(leaf.parse().unwrap()),
                    }
                }
            }
        }
        let top = stack.pop().unwrap();
        proto::Future::decode(top.nested_futures[0].clone()).unwrap()
    }

    /// `done` lists the completed ids. Failed ones are negative.
    fn wakes(text: &str, done: &[i64]) -> bool {
        let awaiting = Await::decode(tree(text).encode_to_vec().into()).unwrap();
        awaiting.is_satisfied(|id| match id {
            NotificationId::Completion(id) => {
                let id = i64::from(*id);
                if done.contains(&id) { Some(IsFailure(false)) } else { done.contains(&-id).then_some(IsFailure(true)) }
            }
            NotificationId::Signal(1) => done.contains(&1001).then_some(IsFailure(false)),
            _ => None,
        })
    }

    #[test]
    fn combinators_complete_as_specified() {
        for (text, done, expected) in [
            ("first(1 2)", &[][..], false),
            ("first(1 2)", &[2], true),
            ("first(1 2)", &[-2], true),
            ("any(1 2)", &[1], true),
            ("any(1 2)", &[], false),
            ("all(1 2)", &[1], false),
            ("all(1 2)", &[1, -2], true),
            ("success(1 2)", &[-1], false),
            ("success(1 2)", &[-1, -2], true),
            ("success(1 2)", &[2], true),
            ("failure(1 2)", &[1], false),
            ("failure(1 2)", &[1, 2], true),
            ("failure(1 2)", &[-1], true),
            // The outcome of the child is known only to the endpoint.
            ("failure(any(1) 2)", &[1], true),
            ("success(any(1) 2)", &[1], true),
            ("all(any(1) 2)", &[1], false),
            ("failure(first(1 3) 2)", &[1, -3], true),
            ("failure(first(1 3) 2)", &[1], false),
        ] {
            assert_eq!(wakes(text, done), expected, "{text} {done:?}");
        }
    }

    #[test]
    fn notifications_that_settle_a_tree_satisfy_it_with_all_outcomes() {
        let combinators = ["any", "first", "all", "success", "failure"];
        for (outer, inner) in combinators.into_iter().flat_map(|outer| combinators.map(|inner| (outer, inner))) {
            let text = format!("{outer}({inner}(1 2) 3)");
            let awaiting = Await::decode(tree(&text).encode_to_vec().into()).unwrap();
            assert!(awaiting.is_settled_by(|_| true), "{text}");
            // Each set has a bit for each of the three completions.
            let has = |set: u32, id: &NotificationId| matches!(id, NotificationId::Completion(id) if set >> (id - 1) & 1 == 1);
            for known in (0..8).filter(|known| awaiting.is_settled_by(|id| has(*known, id))) {
                for (others, failed) in (0..64).map(|both| (both / 8, both % 8)) {
                    let lookup = |id: &NotificationId| has(known | others, id).then(|| IsFailure(has(failed, id)));
                    assert!(awaiting.is_satisfied(lookup), "{text} {known} {others} {failed}");
                }
            }
        }
    }

    #[test]
    fn the_nested_example_of_the_protocol_reference_completes() {
        let bytes = [
            0x12, 0x01, 0x01, 0x22, 0x0d, 0x0a, 0x01, 0x01, 0x22, 0x06, 0x0a, 0x02, 0x02, 0x03, 0x28, 0x01, 0x28, 0x04,
            0x28, 0x01,
        ];
        let expected = tree("first(s1 failure(1 first(2 3)))").encode_to_vec();
        assert_eq!(bytes.as_slice(), expected);
        let text = "first(s1 failure(1 first(2 3)))";
        assert!(!wakes(text, &[2]));
        assert!(wakes(text, &[1, 2]));
        assert!(wakes(text, &[-3]));
        assert!(wakes(text, &[1001]));
    }

    #[test]
    fn a_list_is_completed_by_any_notification_and_stored_as_a_tree() {
        let awaiting = Await::any_of([
            NotificationId::Completion(2),
            NotificationId::Signal(1),
            NotificationId::NamedSignal("go".into()),
        ])
        .unwrap();
        assert!(!awaiting.is_satisfied(|_| None));
        let again = Await::decode(awaiting.bytes().clone()).unwrap();
        assert_eq!(again, awaiting);
        for leaf in again.leaves() {
            assert!(again.is_satisfied(|id| (id == leaf).then_some(IsFailure(true))));
        }
    }

    fn nested(depth: usize) -> Bytes {
        let mut future = proto::Future { waiting_completions: vec![1], combinator_type: 1, ..Default::default() };
        for _ in 1..depth {
            future = proto::Future {
                nested_futures: vec![future.encode_to_vec().into()],
                combinator_type: 1,
                ..Default::default()
            };
        }
        future.encode_to_vec().into()
    }

    #[test]
    fn the_depth_of_a_tree_is_limited() {
        let awaiting = Await::decode_within(nested(DEFAULT_DEPTH_MAX), DEFAULT_DEPTH_MAX).unwrap();
        assert!(awaiting.is_satisfied(|_| Some(IsFailure(false))));
        assert!(!awaiting.is_satisfied(|_| None));
        assert_eq!(
            Await::decode_within(nested(DEFAULT_DEPTH_MAX + 1), DEFAULT_DEPTH_MAX),
            Err(AwaitError::TooDeep(DEFAULT_DEPTH_MAX))
        );
    }

    #[test]
    fn empty_trees_are_rejected() {
        assert_eq!(Await::decode(Bytes::new()), Err(AwaitError::Empty));
        assert_eq!(Await::any_of([]), Err(AwaitError::Empty));
        let nested = tree("first(all() all())").encode_to_vec();
        assert_eq!(Await::decode(nested.into()), Err(AwaitError::Empty));
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            if let Ok(awaiting) = Await::decode(bytes.into()) {
                let _ = awaiting.is_satisfied(|_| None);
                prop_assert!(awaiting.is_satisfied(|_| Some(IsFailure(false))));
            }
        }
    }
}
