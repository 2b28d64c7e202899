//! What a handler of the service `Programs` does. A client invents a program, and the handler finds it in the ledger.
//! Start at [`Program::random`].

use std::time::Duration;

use crate::random::Random;

/// Identifies a job, a program, a step or an item of a list. Unique in a run.
pub(super) type Token = u32;

/// The number of lists.
const LISTS: u64 = 5;

/// An item and the list to which it is appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Item {
    pub(super) list: u8,
    pub(super) token: Token,
}

/// Steps that run one after the other.
#[derive(Debug, Clone)]
pub(super) struct Program {
    pub(super) token: Token,
    pub(super) steps: Vec<Step>,
}

/// One step of a program.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// Runs a side effect, which returns another value each time. Its first executions fail.
    Run { token: Token, failures: u32 },
    /// Starts sleeps, then waits for all of them.
    Sleep(Vec<(Token, Duration)>),
    /// Calls `List/append` and waits for the position.
    Append(Item),
    /// Appends twice with the same idempotency key.
    AppendTwice(Item),
    /// Sends items to one list, which must receive them in this order.
    Send(Vec<Item>),
    /// Sends an item with a delay.
    SendLater(Item, Duration),
    /// Calls another program.
    Call(Program),
    /// Sends another program, and attaches to it.
    Attach(Program),
    /// Waits for an awakeable that another handler completes.
    Awakeable(Token),
    /// Waits for an awakeable that is never completed, until a sleep ends.
    Timeout(Token, Duration),
    /// Sleeps until it is cancelled.
    Forever,
    /// Waits for an awakeable that a client completes.
    Approval(Token),
}

/// Invents programs.
pub(super) struct Author<'a> {
    pub(super) random: &'a Random,
    pub(super) next_token: &'a dyn Fn() -> Token,
}

impl Author<'_> {
    /// A new item of a random list.
    pub(super) fn item(&self) -> Item {
        Item { list: self.random.number(0..LISTS) as u8, token: (self.next_token)() }
    }

    /// A program of these steps.
    pub(super) fn program(&self, steps: Vec<Step>) -> Program {
        let token = (self.next_token)();
        Program { token, steps }
    }

    /// A side effect.
    pub(super) fn run(&self) -> Step {
        Step::Run { token: (self.next_token)(), failures: self.random.one_of([0, 0, 0, 1, 2]) }
    }

    fn step(&self, depth: u32) -> Step {
        let random = self.random;
        let token = self.next_token;
        // Equal durations make timers that are due at the same time.
        let duration = || Duration::from_millis(random.one_of([0, 10, 100, 100, 300, 900]));
        let several = || 0..random.one_of([1, 1, 2, 6]);
        match random.index(12) {
            0 | 1 => Step::Sleep(several().map(|_| (token(), duration())).collect()),
            2 => Step::Append(self.item()),
            3 => Step::AppendTwice(self.item()),
            4 | 5 => {
                let list = self.item().list;
                let item = |token| Item { list, token };
                Step::Send(several().map(|_| item(token())).collect())
            }
            6 => Step::SendLater(self.item(), duration()),
            7 if depth > 0 && random.chance(0.3) => Step::Attach(Program::random(self, depth - 1)),
            7 if depth > 0 => Step::Call(Program::random(self, depth - 1)),
            8 => Step::Awakeable(token()),
            9 => Step::Timeout(token(), duration()),
            _ => self.run(),
        }
    }
}

impl Program {
    /// A program that ends by itself. It calls others up to `depth` levels deep.
    pub(super) fn random(author: &Author<'_>, depth: u32) -> Self {
        let steps = (0..author.random.number(1..4)).map(|_| author.step(depth));
        author.program(steps.collect())
    }

    /// Passes this program and those that it calls to `visit`.
    pub(super) fn walk(&self, visit: &mut impl FnMut(&Self)) {
        visit(self);
        for step in &self.steps {
            if let Step::Call(callee) | Step::Attach(callee) = step {
                callee.walk(visit);
            }
        }
    }
}

impl Step {
    /// The items that this step itself appends, in their order.
    pub(super) fn items(&self) -> &[Item] {
        match self {
            Self::Append(item) | Self::AppendTwice(item) | Self::SendLater(item, _) => std::slice::from_ref(item),
            Self::Send(items) => items,
            _ => &[],
        }
    }
}
