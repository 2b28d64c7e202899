//! What handlers and clients have seen, and the rules for it. Start at [`Ledger`].
//!
//! - A result that a handler or client has received never changes, so a recorded step does not run again.
//! - Nothing that was delayed happens early.
//! - In the end, each list contains exactly the items that were appended, once each and at the positions that were
//!   returned. Items that one handler has sent are in their order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_types::InvocationId;
use parking_lot::Mutex;

use super::program::{Item, Program, Token};
use crate::control::checks::Checks;

/// Stored times are rounded down to milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);

/// The notes of a run. Clones share them.
#[derive(Clone)]
pub(super) struct Ledger {
    state: Arc<Mutex<State>>,
    checks: Checks,
    /// How much too early a node with a fast clock can act.
    tolerance: Duration,
    /// Set for handlers, which can outlive the cluster that has called them.
    era: Option<u32>,
}

#[derive(Default)]
struct State {
    last_token: Token,
    /// Adds to the tolerance.
    clock_error: Duration,
    programs: BTreeMap<Token, Arc<Program>>,
    /// The number of restores.
    era: u32,
    /// The first result of each step. That of an item is its position.
    results: BTreeMap<Token, u64>,
    /// The earliest time of what was delayed.
    due: BTreeMap<Token, Instant>,
    /// How often each side effect was executed.
    executions: BTreeMap<Token, u32>,
    /// What a handler or client has left for another one.
    notes: BTreeMap<Token, String>,
    /// The results that must outlast the run.
    retained: BTreeMap<InvocationId, Token>,
    /// The items that must be in the lists, with the one that must precede each.
    expected: BTreeMap<Item, Option<Token>>,
    /// The items that may be in the lists.
    possible: BTreeSet<Item>,
    /// For each process of `Checkout`, the highest code version that it knows.
    processes: Vec<u32>,
}

impl Ledger {
    pub(super) fn new(checks: Checks, skew_max: Duration) -> Self {
        Self { state: Arc::default(), checks, tolerance: skew_max + ROUNDING, era: None }
    }

    /// From now on, a node may use the time of another one, which it reads with this error.
    pub(super) fn tolerate(&self, error: Duration) {
        self.state.lock().clock_error = error;
    }

    /// The ledger for handlers of the current cluster. It ignores what they see after a restore.
    pub(super) fn of_this_era(&self) -> Self {
        Self { era: Some(self.state.lock().era), ..self.clone() }
    }

    /// A backup was restored, so everything after it can happen again with other results.
    pub(super) fn restored(&self) {
        let mut state = self.state.lock();
        state.era += 1;
        state.results.clear();
        state.retained.clear();
    }

    /// Reports that a rule does not hold.
    pub(super) fn fail(&self, violation: String) {
        if self.is_current(&self.state.lock()) {
            self.checks.fail(violation);
        }
    }

    pub(super) fn next_token(&self) -> Token {
        let mut state = self.state.lock();
        state.last_token += 1;
        state.last_token
    }

    /// Makes all further tokens higher than `token`.
    pub(super) fn skip_tokens(&self, token: Token) {
        self.state.lock().last_token = token;
    }

    /// Makes a program and its callees known to the handlers.
    pub(super) fn add_program(&self, program: &Program) {
        let programs = &mut self.state.lock().programs;
        program.walk(&mut |program| {
            programs.insert(program.token, Arc::new(program.clone()));
        });
    }

    pub(super) fn program(&self, token: Token) -> Option<Arc<Program>> {
        self.state.lock().programs.get(&token).cloned()
    }

    /// The result of a step was received.
    pub(super) fn received(&self, token: Token, result: u64) {
        let mut state = self.state.lock();
        if !self.is_current(&state) {
            return;
        }
        let first = *state.results.entry(token).or_insert(result);
        if first != result {
            let violation = format!("step {token} has returned {first} and then {result}");
            self.checks.fail(violation);
        }
    }

    /// Counts an execution of a side effect. Returns its number, from 1.
    pub(super) fn execute(&self, token: Token) -> u32 {
        let mut state = self.state.lock();
        let executions = state.executions.entry(token).or_default();
        *executions += 1;
        *executions
    }

    /// How often a side effect has run.
    pub(super) fn executions(&self, token: Token) -> u32 {
        self.state.lock().executions.get(&token).copied().unwrap_or(0)
    }

    /// Something must not happen before `delay` has passed. Of repeated calls, the first one counts.
    pub(super) fn delay(&self, token: Token, delay: Duration) {
        self.state.lock().due.entry(token).or_insert(now() + delay);
    }

    /// Something has happened that may have been delayed.
    pub(super) fn happened(&self, token: Token, what: &str) {
        let due = self.state.lock().due.get(&token).copied();
        if let Some(due) = due {
            self.check_due(due, &format!("{what} {token}"));
        }
    }

    /// How much too early a node can act because of its clock.
    pub(super) fn tolerance(&self) -> Duration {
        self.tolerance + self.state.lock().clock_error
    }

    /// Checks that `due` has passed.
    pub(super) fn check_due(&self, due: Instant, what: &str) {
        if now() + self.tolerance() < due {
            self.fail(format!("{what} came {:?} early", due - now()));
        }
    }

    pub(super) fn set_processes(&self, processes: &[u32]) {
        self.state.lock().processes = processes.to_vec();
    }

    pub(super) fn processes(&self) -> Vec<u32> {
        self.state.lock().processes.clone()
    }

    pub(super) fn leave_note(&self, token: Token, note: String) {
        self.state.lock().notes.insert(token, note);
    }

    pub(super) fn note(&self, token: Token) -> Option<String> {
        self.state.lock().notes.get(&token).cloned()
    }

    /// The result of an invocation must be this token until the run ends.
    pub(super) fn retain(&self, id: InvocationId, token: Token) {
        self.state.lock().retained.insert(id, token);
    }

    pub(super) fn retained(&self) -> BTreeMap<InvocationId, Token> {
        self.state.lock().retained.clone()
    }

    /// The lists must contain these items in the end, in this order.
    pub(super) fn expect(&self, items: &[Item]) {
        let mut state = self.state.lock();
        let mut before = None;
        for item in items {
            state.expected.insert(*item, before);
            before = Some(item.token);
        }
    }

    /// The lists may contain this item in the end, but not twice.
    pub(super) fn allow(&self, item: Item) {
        let mut state = self.state.lock();
        state.expected.remove(&item);
        state.possible.insert(item);
    }

    /// The lists that items were appended to.
    pub(super) fn lists(&self) -> BTreeSet<u8> {
        let state = self.state.lock();
        let items = state.expected.keys().chain(&state.possible);
        items.map(|item| item.list).collect()
    }

    /// Checks the final content of a list.
    pub(super) fn check_list(&self, list: u8, tokens: &[Token]) -> Result<(), String> {
        let state = self.state.lock();
        let mut seen = BTreeSet::new();
        for (position, token) in (0..).zip(tokens.iter().copied()) {
            let item = Item { list, token };
            let before = state.expected.get(&item);
            if before.is_none() && !state.possible.contains(&item) {
                return Err(format!("list {list} has the unexpected item {token}"));
            }
            if let Some(Some(before)) = before.filter(|earlier| earlier.is_some_and(|earlier| !seen.contains(&earlier)))
            {
                return Err(format!("list {list} has {token} before {before}"));
            }
            if !seen.insert(token) {
                return Err(format!("list {list} has {token} twice"));
            }
            if let Some(returned) = state.results.get(&token).filter(|returned| **returned != position) {
                return Err(format!("list {list} has {token} at {position}, but {returned} was returned"));
            }
        }
        let mut expected = state.expected.keys().filter(|item| item.list == list);
        match expected.find(|item| !seen.contains(&item.token)) {
            Some(item) => Err(format!("list {list} lacks {}", item.token)),
            None => Ok(()),
        }
    }

    fn is_current(&self, state: &State) -> bool {
        self.era.is_none_or(|era| era == state.era)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_moved_and_unknown_items_are_found() {
        let ledger = Ledger::new(Checks::default(), Duration::ZERO);
        let item = |token| Item { list: 0, token };
        ledger.expect(&[item(1), item(2)]);
        ledger.allow(item(3));
        ledger.received(1, 0);
        let check = |tokens: &[Token]| ledger.check_list(0, tokens).err().unwrap_or_default();
        assert_eq!(check(&[1, 2]), "");
        assert_eq!(check(&[1, 3, 2]), "");
        assert_eq!(check(&[1]), "list 0 lacks 2");
        assert_eq!(check(&[2, 1]), "list 0 has 2 before 1");
        assert_eq!(check(&[1, 2, 3, 3]), "list 0 has 3 twice");
        assert_eq!(check(&[1, 2, 4]), "list 0 has the unexpected item 4");
        assert_eq!(check(&[3, 1, 2]), "list 0 has 1 at 1, but 0 was returned");
    }
}
