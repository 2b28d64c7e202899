//! Times are in seconds from the true time.

use super::*;

const YEAR: i64 = 365 * 24 * 3600;

/// A node whose clock, and those of the others, can be set.
struct Node {
    agreement: Agreement,
    begun: Instant,
    elapsed: u64,
    own: i64,
}

impl Node {
    fn start(own: i64, last_run: Option<i64>) -> Self {
        let begun = Instant::now();
        let bound = Duration::from_millis(500);
        Self { agreement: Agreement::new(bound, last_run.map(time), begun, time(own)), begun, elapsed: 0, own }
    }

    fn now(&self) -> Instant {
        self.begun + Duration::from_secs(self.elapsed)
    }

    fn clock(&self, offset: i64) -> SystemTime {
        time(offset) + Duration::from_secs(self.elapsed)
    }

    fn reading(&self, offset: i64) -> Reading {
        Reading { at: self.now(), round_trip: Duration::from_millis(1), clock: Some(self.clock(offset)), agreed: None }
    }

    fn compare(&mut self, members: usize, others: &[i64]) {
        let others: Vec<Reading> = others.iter().map(|node| self.reading(*node)).collect();
        self.receive(members, &others);
    }

    fn receive(&mut self, members: usize, others: &[Reading]) {
        let member = |index: usize| Member { stores_data: true, reading: others.get(index).copied() };
        let others: Vec<Member> = (0..members - 1).map(member).collect();
        self.agreement.compare(self.now(), self.clock(self.own), true, &others);
        self.elapsed += 1;
    }

    /// Compares with other members that store data, and with ingress nodes. `None` is a member that does not answer.
    fn compare_roles(&mut self, stores_data: bool, storing: &[Option<i64>], ingresses: &[Option<i64>]) {
        let member = |stores_data, offset: Option<i64>| Member {
            stores_data,
            reading: offset.map(|offset| self.reading(offset)),
        };
        let storing = storing.iter().map(|offset| member(true, *offset));
        let ingresses = ingresses.iter().map(|offset| member(false, *offset));
        let others: Vec<Member> = storing.chain(ingresses).collect();
        self.agreement.compare(self.now(), self.clock(self.own), stores_data, &others);
        self.elapsed += 1;
    }

    /// A node that has agreed on the true time, and whose clock has then jumped by a year.
    fn after_jump() -> Self {
        let mut node = Self::start(0, None);
        node.compare(3, &[0, 0]);
        node.own = YEAR;
        node
    }

    /// The current time, and the one for deletions.
    fn times(&self) -> (i64, i64) {
        let times = self.agreement.read(self.now(), self.clock(self.own));
        let offset = |time| (since_epoch(time) - since_epoch(self.clock(0))) / 1_000_000;
        (offset(times.current), offset(times.expiry))
    }

    fn fault(&self) -> Option<ClockFault> {
        self.agreement.fault(self.now(), self.clock(self.own))
    }
}

fn time(offset: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs((1_800_000_000 + offset).unsigned_abs())
}

#[test]
fn a_node_with_a_wrong_clock_uses_the_time_of_the_majority() {
    for offset in [YEAR, -YEAR, 2] {
        let mut node = Node::start(offset, None);
        node.compare(3, &[0, 0]);
        assert_eq!(node.times(), (0, 0));
        let offset_ms = offset * 1000;
        assert_eq!(node.fault(), Some(ClockFault::Wrong { offset_ms }));
    }
}

#[test]
fn the_wrong_clock_of_another_node_changes_nothing() {
    let mut node = Node::start(0, None);
    node.compare(3, &[YEAR, 0]);
    assert_eq!((node.times(), node.fault()), ((0, 0), None));
}

#[test]
fn a_jump_has_no_effect_before_the_next_comparison_and_leaves_no_trace() {
    let mut node = Node::start(0, None);
    node.compare(3, &[0, 0]);
    node.own = 3600;
    assert_eq!(node.times(), (0, 0));
    node.compare(3, &[0, 0]);
    node.own = 0;
    assert_eq!((node.times(), node.fault()), ((0, 0), None));
}

#[test]
fn the_agreed_time_lasts_while_no_majority_answers() {
    let mut node = Node::start(0, None);
    node.compare(3, &[0, 0]);
    node.own = YEAR;
    node.compare(3, &[0]);
    node.elapsed += 100_000;
    node.compare(3, &[]);
    assert_eq!(node.times(), (0, 0));
}

#[test]
fn a_jump_of_the_majority_applies_at_once() {
    let mut node = Node::start(0, None);
    node.compare(3, &[0, 0]);
    node.own = 3600;
    node.compare(3, &[3600, 0]);
    assert_eq!((node.times(), node.fault()), ((3600, 3600), None));
}

#[test]
fn most_members_that_store_data_confirm_a_jump_however_many_ingresses_have_stopped() {
    let mut node = Node::after_jump();
    node.compare_roles(true, &[Some(YEAR), None], &[None; 60]);
    assert_eq!((node.times(), node.fault()), ((YEAR, YEAR), None));

    let mut ingress = Node::after_jump();
    ingress.compare_roles(false, &[Some(YEAR), None, None], &[None; 60]);
    assert_eq!(ingress.times(), (0, 0));
    ingress.compare_roles(false, &[Some(YEAR), Some(YEAR), None], &[None; 60]);
    assert_eq!(ingress.times(), (YEAR, YEAR));
}

#[test]
fn a_majority_of_all_members_outvotes_those_that_store_data() {
    let mut node = Node::after_jump();
    node.compare_roles(true, &[Some(YEAR), Some(0)], &[Some(0); 2]);
    assert_eq!(node.times(), (0, 0));
}

#[test]
fn an_isolated_node_never_follows_the_jump_of_its_clock() {
    for ingresses in [[None, None], [Some(YEAR), None]] {
        let mut node = Node::after_jump();
        for _ in 0..3 {
            node.compare_roles(true, &[None, None], &ingresses);
            assert_eq!(node.times(), (0, 0));
            node.elapsed += POSTPONED_FOR.as_secs();
        }
        assert_eq!(node.fault(), Some(ClockFault::Wrong { offset_ms: YEAR * 1000 }));
    }
}

#[test]
fn the_only_member_that_stores_data_needs_a_second_clock() {
    let mut node = Node::after_jump();
    for (ingress, expected) in [(None, 0), (Some(0), 0), (Some(YEAR), YEAR)] {
        node.compare_roles(true, &[], &[ingress, None, None, None]);
        assert_eq!(node.times(), (expected, expected));
    }
}

#[test]
fn a_node_that_starts_without_a_majority_adopts_the_agreed_time_of_another() {
    let mut node = Node::start(-YEAR, None);
    let other = Reading { agreed: Some(node.clock(0)), ..node.reading(0) };
    node.receive(3, &[other]);
    assert_eq!(node.times(), (0, 0));
}

#[test]
fn in_a_dispute_nothing_expires_and_the_earliest_possible_clock_applies() {
    for (own, other) in [(0, YEAR), (YEAR, 0), (0, -YEAR), (-YEAR, 0)] {
        let mut node = Node::start(own, Some(-60));
        node.compare(3, &[other]);
        let (current, expiry) = node.times();
        assert_eq!(current, 0, "{own} {other}");
        assert!(expiry < -50 * YEAR && node.fault().is_some());
    }
}

#[test]
fn a_slow_answer_is_not_a_wrong_clock() {
    let mut node = Node::start(0, None);
    let slow = Reading { round_trip: Duration::from_secs(4), ..node.reading(2) };
    node.receive(3, &[slow, slow]);
    assert_eq!((node.times(), node.fault()), ((0, 0), None));
}

#[test]
fn nodes_of_earlier_versions_do_not_vote() {
    let mut node = Node::start(YEAR, None);
    let silent = Reading { clock: None, ..node.reading(0) };
    node.receive(4, &[silent, node.reading(0), node.reading(0)]);
    assert_eq!(node.times(), (0, 0));
}

#[test]
fn a_single_node_postpones_deletions_after_a_jump() {
    let mut node = Node::start(0, Some(-60));
    node.compare(1, &[]);
    assert_eq!(node.fault(), None);
    node.own = YEAR;
    assert_eq!(node.times(), (YEAR, 0));
    node.compare(1, &[]);
    node.elapsed += POSTPONED_FOR.as_secs() - 2;
    node.compare(1, &[]);
    assert_eq!(node.times(), (YEAR, 0));
    assert!(matches!(node.fault(), Some(ClockFault::Jumped { .. })));
    node.compare(1, &[]);
    assert_eq!((node.times(), node.fault()), ((YEAR, YEAR), None));
}

#[test]
fn a_single_node_keeps_what_it_wrote_while_its_clock_was_behind() {
    for (offset, expiry) in [(YEAR, 0), (-YEAR, -YEAR)] {
        let mut node = Node::start(0, None);
        for own in [0, offset, 0] {
            node.own = own;
            node.compare(1, &[]);
        }
        assert_eq!(node.times(), (0, expiry));
        assert_eq!(node.fault().is_some(), expiry != 0);
    }
}

#[test]
fn retention_starts_at_the_latest_time_that_can_be_right() {
    let latest = |node: &Node| {
        let times = node.agreement.read(node.now(), node.clock(node.own));
        (since_epoch(times.latest) - since_epoch(node.clock(0))) / 1_000_000
    };
    let mut node = Node::start(0, None);
    node.compare(1, &[]);
    node.own = -YEAR;
    assert_eq!(latest(&node), 0, "before the next comparison");
    node.compare(1, &[]);
    assert_eq!(latest(&node), 0);
    node.elapsed += POSTPONED_FOR.as_secs();
    node.compare(1, &[]);
    assert_eq!(latest(&node), -YEAR);
    assert_eq!(latest(&Node::start(-YEAR, Some(0))), 0, "after a restart");
    let mut node = Node::start(-YEAR, None);
    node.compare(3, &[0]);
    assert_eq!(latest(&node), 0, "in a dispute");
}

#[test]
fn a_single_node_doubts_a_clock_that_is_far_from_its_last_run() {
    let mut node = Node::start(YEAR, Some(0));
    node.compare(1, &[]);
    assert_eq!(node.times(), (YEAR, 0));
    let mut node = Node::start(YEAR, Some(0));
    node.compare(3, &[YEAR]);
    assert_eq!((node.times(), node.fault()), ((YEAR, YEAR), None));
}
