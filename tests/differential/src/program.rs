//! The language of the random programs. Start at [`Program`].
//!
//! A program is a set of requests, each with the steps of its handler. A step that calls another handler contains the
//! steps of that handler, so a program is a tree, and any part can be removed. Concurrent steps are in a
//! [`Step::Start`], and the generator lets them share only counters. A program therefore has only one possible outcome,
//! which [`crate::model`] computes.

use serde::{Deserialize, Serialize};

/// Requests that a client sends concurrently.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Program {
    /// The requests.
    pub roots: Vec<Root>,
}

/// One request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Root {
    /// The handler.
    pub target: Target,
    /// The steps of the handler.
    pub body: Vec<Step>,
    /// How the client sends the request.
    pub how: How,
}

/// How a client sends a request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum How {
    /// A call.
    Call,
    /// This number of concurrent calls with the same idempotency key.
    Repeated(u8),
    /// A one-way call, then an attach.
    Send {
        /// The delay.
        delay_ms: u64,
    },
    /// The handler executes its steps and then waits forever. The client interrupts it.
    Interrupted {
        /// What the handler waits for.
        never: Never,
        /// How the client interrupts it.
        by: Operator,
    },
}

/// An operation of the admin API on an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operator {
    /// Cancels the invocation.
    Cancel,
    /// Kills the invocation.
    Kill,
}

/// A handler. The numbers are keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// The handler of a service.
    Service,
    /// The exclusive handler of an object.
    Object(u8),
    /// The shared handler of an object.
    Shared(u8),
    /// A workflow's run.
    Workflow(u8),
    /// The shared handler of a workflow.
    WorkflowShared(u8),
}

/// A terminal error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The code.
    pub code: u16,
    /// The message.
    pub message: String,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// A value.
    Value(i64),
    /// A terminal error.
    Failure(Failure),
}

/// A step of a handler. The handler returns the results of all steps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Reads a state entry.
    Get(u8),
    /// Writes a state entry.
    Set(u8, i64),
    /// Appends to a list in a state entry.
    Append(u8, i64),
    /// Removes a state entry.
    Clear(u8),
    /// Removes all state entries.
    ClearAll,
    /// Lists the names of state entries.
    Keys,
    /// A run that fails some times before it returns a value.
    Run {
        /// The value.
        value: i64,
        /// The number of failures.
        fails: u8,
    },
    /// A run with a terminal error.
    RunFails {
        /// The error.
        failure: Failure,
        /// Whether the handler fails with this error.
        propagate: bool,
    },
    /// A run that always fails, with a limit of attempts.
    RunGivesUp {
        /// The maximum number of attempts.
        attempts: u8,
    },
    /// Sleeps.
    Sleep(u64),
    /// Starts all parts, executes other steps, and awaits all parts.
    Start {
        /// The parts.
        parts: Vec<Part>,
        /// The steps before the parts are awaited.
        meanwhile: Vec<Step>,
        /// The order in which the parts are awaited.
        wait: Wait,
        /// Whether the handler fails with the error of a part after it has awaited all.
        propagate: bool,
    },
    /// Awaits the first of two operations, one of which never completes.
    Race {
        /// The operation that completes.
        part: Part,
        /// The operation that never completes.
        never: Vec<Never>,
    },
    /// A one-way call.
    Send {
        /// The target.
        target: Target,
        /// The steps of the target.
        body: Vec<Step>,
        /// The delay.
        delay_ms: u64,
        /// Whether the caller attaches to it.
        attach: bool,
    },
    /// A one-way call with a delay of one hour, which is cancelled at once.
    CancelScheduled {
        /// The target.
        target: Target,
        /// The steps of the target, which never run.
        body: Vec<Step>,
    },
    /// A call to a handler that executes its steps, waits forever and is interrupted.
    Interrupt {
        /// The target.
        target: Target,
        /// The steps before it waits.
        body: Vec<Step>,
        /// What it waits for.
        never: Never,
    },
    /// A call to a handler that executes its steps and awaits a signal, which is sent.
    Signal {
        /// The target.
        target: Target,
        /// The steps before it waits.
        body: Vec<Step>,
        /// The value of the signal.
        ending: Ending,
    },
    /// Concurrent calls with the same idempotency key.
    Repeat {
        /// The target.
        target: Target,
        /// The steps of the target, which run once.
        body: Vec<Step>,
        /// The number of calls.
        times: u8,
    },
    /// Starts a workflow that awaits a promise, and completes the promise through the shared handler.
    Dance {
        /// The workflow.
        workflow: u8,
        /// The steps before the promise.
        before: Vec<Step>,
        /// The promise.
        promise: u8,
        /// The result of the promise.
        ending: Ending,
        /// The steps after the promise.
        after: Vec<Step>,
    },
    /// Awaits a promise.
    Promise(u8),
    /// Peeks at a promise.
    Peek(u8),
    /// Completes a promise.
    Complete(u8, Ending),
    /// Fails with a terminal error.
    Fail(Failure),
    /// Fails with a retryable error this number of times.
    Flake(u8),
    /// Adds to a shared counter.
    Add {
        /// The counter.
        counter: u8,
        /// The amount.
        amount: i64,
        /// Whether to use a call instead of a one-way call.
        call: bool,
    },
}

/// An operation that a handler starts and awaits later.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// A call.
    Call {
        /// The target.
        target: Target,
        /// The steps of the target.
        body: Vec<Step>,
    },
    /// A sleep.
    Sleep(u64),
    /// An awakeable that another handler, or the client, completes.
    Awakeable {
        /// Whether a handler completes it.
        inside: bool,
        /// The result.
        ending: Ending,
    },
}

/// The order in which parts are awaited.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wait {
    /// In the order of their start.
    Forwards,
    /// In reverse order.
    Backwards,
    /// In the order of their completion.
    AsTheyCome,
}

/// An operation that never completes.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Never {
    /// An awakeable without a completion.
    Awakeable,
    /// A sleep of one hour.
    Sleep,
    /// A call to a handler that waits forever.
    Call,
    /// A signal that is never sent.
    Signal,
}

/// The input of a handler.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Input {
    /// The run of the program, which is part of every key.
    pub run: String,
    /// The label of this invocation in the program.
    pub label: String,
    /// The steps.
    pub body: Vec<Step>,
    /// What to do after the steps.
    pub finale: Finale,
}

/// What a handler does after its steps.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Finale {
    /// Returns the results.
    Answer,
    /// Tells the client that it waits, and waits forever.
    AnnounceAndWait(Never),
    /// Completes an awakeable and waits forever.
    TellAndWait(String, Never),
    /// Completes an awakeable, awaits the signal and returns its value.
    TellAndListen(String),
    /// Waits forever.
    Wait(Never),
    /// Completes an awakeable and returns the results.
    Complete(String, Ending),
}

/// The names of state entries and promises.
pub const NAMES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

/// The name of a state entry or promise.
pub fn name(number: u8) -> &'static str {
    NAMES[usize::from(number) % NAMES.len()]
}

/// The key of an object or workflow in one run of a program.
pub fn key(run: &str, number: u8) -> String {
    format!("{run}-{number}")
}
