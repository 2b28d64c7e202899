//! What a client does, and what it expects. A job can run again after a restore, because all its requests are
//! idempotent. Start at [`Job::random`] and [`Job::run`].

use std::time::Duration;

use abide_clock::{sleep, time_of_day};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::{
    AttachOutcome, InvocationStatus, NewInvocation, Operation, Outcome, Produced, Producer,
};
use abide_partition_client::schedules::{Change, Overlap, ScheduleDefinition, ScheduleTimes};
use abide_types::{AwakeableId, InvocationId, Timestamp};
use bytes::Bytes;
use futures::future::{join, join_all};

use super::api::Api;
use crate::partitions::ledger::Ledger;
use crate::partitions::node::attempts::Attempts;
use crate::partitions::program::{Author, Item, Program, Step, Token};
use crate::partitions::services::catalogue::RETENTION;
use crate::partitions::services::handlers::{CANCELLED, UNDONE, decode, encode, page, ticks};

/// How often a client looks whether something has happened.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The runs of a schedule, and the time between them.
const RUNS: (u32, Duration) = (2, Duration::from_secs(1));

/// What a job works with.
pub(super) struct Tools {
    pub(super) api: Api,
    pub(super) ledger: Ledger,
    pub(super) attempts: Attempts,
}

/// The work of one client.
#[derive(Debug)]
pub(super) enum Job {
    /// Appends an item to a list.
    Append(Item),
    /// Sends items like a Kafka consumer, which repeats the ones that it has sent before.
    Produce(Vec<Item>),
    /// Calls a program.
    Call(Program),
    /// Sends a program with a delay, and attaches to it.
    Delay(Program, Duration),
    /// Pauses a program and resumes it.
    Pause(Program),
    /// Completes the awakeable of a program's last step.
    Approve(Program, Token),
    /// Cancels or kills a program that never ends.
    Stop(Program, Operation),
    /// Runs a workflow, whose promise two clients try to complete.
    Vote([Token; 3]),
    /// Lets a handler fail until it is paused, then repairs and resumes it.
    Repair(Token),
    /// Lets a handler fail until that is its result.
    Doom(&'static str, Token),
    /// Calls a handler more often at once than its rules allow.
    Crowd(&'static str, Vec<Token>),
    /// Waits until a result has expired.
    Outlive(Token),
    /// Uses an idempotency key for a call with a short retention, purges it, and uses the key again with a long one.
    Reuse([Token; 2]),
    /// Uses an object twice, whose state can expire in between.
    Touch([Token; 2], Duration),
    /// Replaces a large value twice while a shared handler reads it, and reads it again.
    Edit([Token; 4]),
    /// Creates a schedule, and waits for its runs. They have the tokens after this one.
    Schedule(Token, Overlap),
    /// Lets writers race on a stream while readers follow it.
    Stream,
    /// Follows the stream of a handler until that returns or is killed.
    Narrate(Token),
    /// Reads a stream behind another reader of the same node.
    Lag,
    /// Lets a workflow fail with its callee, and repairs both.
    Rent(Token),
}

impl Job {
    /// A random job.
    pub(super) fn random(author: &Author<'_>) -> Self {
        let random = author.random;
        let token = author.next_token;
        let crowd = |path| Self::Crowd(path, (0..4).map(|_| token()).collect());
        match random.index(31) {
            0..=4 => Self::Append(author.item()),
            5..=11 => Self::Call(Program::random(author, 2)),
            12 => {
                let list = author.item().list;
                Self::Produce([(); 3].map(|()| token()).map(|token| Item { list, token }).into())
            }
            13 => Self::Delay(Program::random(author, 0), random.millis(0..1500)),
            14 => Self::Pause(Program::random(author, 1)),
            15 => {
                let approval = token();
                let steps = vec![author.run(), Step::Approval(approval)];
                Self::Approve(author.program(steps), approval)
            }
            16 | 17 => {
                let callee = author.program(vec![author.run(), Step::Forever]);
                let last = if random.chance(0.5) { Step::Call(callee) } else { Step::Forever };
                let operation = random.one_of([Operation::Cancel, Operation::Kill]);
                Self::Stop(author.program(vec![author.run(), last]), operation)
            }
            18 => Self::Vote([token(), token(), token()]),
            19 => Self::Repair(token()),
            20 => Self::Doom("Doomed/run", token()),
            21 => crowd("Scoped/run"),
            22 => Self::Outlive(token()),
            23 => crowd("Limited/run"),
            24 => Self::Touch([token(), token()], random.millis(0..2500)),
            25 | 26 => Self::Edit([(); 4].map(|()| token())),
            27 => Self::Doom("Climber/run", token()),
            28 => Self::Crowd("Nested/run", (0..6).map(|_| token()).collect()),
            29 => Self::Reuse([token(), token()]),
            _ => {
                let tokens: Vec<Token> = (0..=RUNS.0).map(|_| token()).collect();
                let overlap = random.one_of([Overlap::Allow, Overlap::Skip, Overlap::QueueOne]);
                Self::Schedule(tokens[0], overlap)
            }
        }
    }

    /// Runs the job.
    ///
    /// # Errors
    /// The cluster gave a wrong answer.
    pub(super) async fn run(&self, tools: &Tools) -> Result<(), String> {
        let Tools { api, ledger, .. } = tools;
        match self {
            Self::Append(item) => {
                ledger.expect(&[*item]);
                let position = number(api.call(&tools.append(*item)).await)?;
                ledger.received(item.token, position.into());
                Ok(())
            }
            Self::Produce(items) => tools.produce(items).await,
            Self::Call(program) => returns(api.call(&tools.program(program)).await, program.token),
            Self::Delay(program, delay) => {
                ledger.delay(program.token, *delay);
                let invocation = NewInvocation {
                    execute_at: Some(Timestamp::from_system(time_of_day() + *delay)),
                    ..tools.program(program)
                };
                api.send(&invocation).await;
                returns(tools.result(invocation.id).await?, program.token)
            }
            Self::Pause(program) => tools.pause(program).await,
            Self::Approve(program, approval) => {
                let invocation = tools.program(program);
                // After a restore, the note can be older than the invocation, which would then miss the signal.
                api.send(&invocation).await;
                returns(tools.approved(invocation.id, *approval).await?, program.token)
            }
            Self::Stop(program, operation) => tools.stop(program, *operation).await,
            Self::Vote(tokens) => tools.vote(*tokens).await,
            Self::Repair(token) => tools.repair(*token).await,
            Self::Doom(path, token) => {
                let invocation = api.invocation(path, None, *token);
                fails(api.call(&invocation).await)?;
                tools.attempts.check_exhausted(invocation.id)
            }
            Self::Crowd(path, tokens) => {
                let call = async |token: Token| returns(api.call(&api.invocation(path, None, token)).await, token);
                let calls: Vec<_> = tokens.iter().copied().map(call).collect();
                join_all(calls).await.into_iter().collect()
            }
            Self::Outlive(token) => tools.outlive(*token).await,
            Self::Reuse(tokens) => tools.reuse(*tokens).await,
            Self::Touch(tokens, pause) => tools.touch(*tokens, *pause).await,
            Self::Edit(tokens) => tools.edit(*tokens).await,
            Self::Schedule(token, overlap) => tools.schedule(*token, *overlap).await,
            Self::Stream => tools.race_on_stream().await,
            Self::Rent(token) => tools.rent(*token).await,
            Self::Lag => tools.lag_on_stream().await,
            Self::Narrate(token) => tools.follow_handler(*token).await,
        }
    }
}

impl Tools {
    fn append(&self, item: Item) -> NewInvocation {
        let list = Some(item.list.into());
        self.api.invocation("List/append", list, item.token)
    }

    /// The invocation of a program that runs to its end.
    fn program(&self, program: &Program) -> NewInvocation {
        self.ledger.add_program(program);
        program.walk(&mut |program| {
            for step in &program.steps {
                self.ledger.expect(step.items());
            }
        });
        self.api.invocation("Programs/run", None, program.token)
    }

    pub(super) async fn result(&self, id: InvocationId) -> Result<Outcome, String> {
        let outcome = self.api.attach(id).await;
        outcome.ok_or_else(|| format!("the accepted invocation {id} is unknown"))
    }

    async fn status(&self, id: InvocationId) -> InvocationStatus {
        // A deposed leader can answer from a state without the invocation.
        let get = |client: PartitionClient, id| async move { client.get(id).await.ok()? };
        self.api.request(&id, get).await.status
    }

    async fn produce(&self, items: &[Item]) -> Result<(), String> {
        self.ledger.expect(items);
        let producer = Producer { id: encode(items[0].token), subscription: None };
        for end in [items.len() - 1, items.len()] {
            let messages = items[..end].iter().map(|item| {
                let append = self.append(*item);
                // Only the position identifies a message.
                let id = append.target.invocation_id(None, self.api.random.bits().into());
                Produced {
                    position: item.token.into(),
                    invocation: NewInvocation { id, idempotency_key: None, ..append },
                    trace: None,
                }
            });
            let batch = (producer.clone(), messages.collect::<Vec<_>>());
            let ingest = |client: PartitionClient, (producer, messages): (_, Vec<Produced>)| async move {
                let partition = client.partition_of(&messages[0].invocation.id);
                client.ingest(partition, Some(&producer), messages).await.ok()
            };
            self.api.request(&batch, ingest).await;
        }
        Ok(())
    }

    async fn pause(&self, program: &Program) -> Result<(), String> {
        let invocation = self.program(program);
        self.api.send(&invocation).await;
        sleep(self.api.random.millis(0..200)).await;
        self.api.operate(invocation.id, Operation::Pause).await;
        self.resume(invocation.id).await;
        returns(self.result(invocation.id).await?, program.token)
    }

    /// Resumes an invocation until it has completed. A pause that the client has repeated can arrive late.
    async fn resume(&self, id: InvocationId) {
        loop {
            sleep(self.api.random.millis(0..400)).await;
            match self.status(id).await {
                InvocationStatus::Completed => return,
                InvocationStatus::Paused => self.api.operate(id, Operation::Resume).await,
                _ => {}
            }
        }
    }

    /// Approves an invocation and returns its result. A run that a restore has lost is repeated with another awakeable.
    async fn approved(&self, id: InvocationId, token: Token) -> Result<Outcome, String> {
        let mut awakeable = self.note(token).await;
        loop {
            self.approve(&awakeable, token).await;
            let replaced = async { while self.note(token).await == awakeable {} };
            tokio::select! {
                biased;
                result = self.result(id) => return result,
                () = replaced => awakeable = self.note(token).await,
            }
        }
    }

    async fn approve(&self, id: &str, token: Token) {
        let id: AwakeableId = id.parse().expect("the SDK creates valid ids");
        let signal = |client: PartitionClient, (id, token): (AwakeableId, Token)| async move {
            let sent = client.complete_awakeable(id, Outcome::Value(encode(token)));
            sent.await.ok()
        };
        self.api.request(&(id, token), signal).await;
    }

    /// Waits until a handler has left a note.
    pub(super) async fn note(&self, token: Token) -> String {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(note) = self.ledger.note(token) {
                return note;
            }
        }
    }

    async fn stop(&self, program: &Program, operation: Operation) -> Result<(), String> {
        let token = program.token;
        let compensation = Item { list: 0, token };
        self.ledger.add_program(program);
        self.ledger.allow(compensation);
        let invocation = self.api.invocation("Programs/undoable", None, token);
        self.api.send(&invocation).await;
        sleep(self.api.random.millis(0..500)).await;
        self.api.operate(invocation.id, operation).await;
        match self.result(invocation.id).await? {
            Outcome::Failure(failure) if failure.code == CANCELLED => {
                if failure.message == UNDONE {
                    self.ledger.expect(&[compensation]);
                }
                Ok(())
            }
            other => Err(format!("a stopped program has returned {other:?}")),
        }
    }

    async fn vote(&self, [key, first, second]: [Token; 3]) -> Result<(), String> {
        let api = &self.api;
        let cast = async |token| {
            sleep(api.random.millis(0..300)).await;
            let cast = api.invocation("Vote/cast", Some(key), token);
            number(api.call(&cast).await).ok().map(|_| token)
        };
        let run = api.invocation("Vote/run", Some(key), key);
        let ((), votes) = join(api.send(&run), join(cast(first), cast(second))).await;
        let outcome = self.result(run.id).await?;
        match votes {
            (Some(winner), None) | (None, Some(winner)) => returns(outcome, winner),
            _ => Err(format!("a promise was completed by {votes:?}")),
        }
    }

    async fn repair(&self, token: Token) -> Result<(), String> {
        let invocation = self.api.invocation("Flaky/run", None, token);
        let id = invocation.id;
        self.api.send(&invocation).await;
        let has_ended = [InvocationStatus::Paused, InvocationStatus::Completed];
        while !has_ended.contains(&self.status(id).await) {
            sleep(POLL_INTERVAL).await;
        }
        self.attempts.check_exhausted(id)?;
        self.ledger.leave_note(token, String::new());
        self.resume(id).await;
        returns(self.result(id).await?, token)
    }

    async fn outlive(&self, token: Token) -> Result<(), String> {
        self.ledger.delay(token, RETENTION);
        let invocation = self.api.invocation("Receipt/run", Some(token), token);
        self.api.send(&invocation).await;
        let output = |client: PartitionClient, id| async move { client.output(id).await.ok() };
        while self.api.request(&invocation.id, output).await != AttachOutcome::NotFound {
            sleep(POLL_INTERVAL).await;
        }
        self.ledger.happened(token, "the expiry of result");
        Ok(())
    }

    /// A request that is repeated can arrive late and purge the second run, so the job ends at the first lost answer.
    async fn reuse(&self, [first, second]: [Token; 2]) -> Result<(), String> {
        let api = &self.api;
        let mut short = self.api.invocation("Echo/run", None, first);
        let id = short.id;
        let long = NewInvocation { input: encode(second), ..short.clone() };
        short.retention.completion = RETENTION;
        short.retention.journal = RETENTION;
        let call = |invocation| api.once(|client| async move { Some(client.call(invocation).await.ok()?.outcome) });
        let purge = move |client: PartitionClient| async move { client.operate(id, Operation::Purge).await.ok() };
        if call(short).await.is_some()
            && api.once(purge).await.is_some()
            && let Some(outcome) = call(long).await
        {
            returns(outcome, second)?;
            self.ledger.retain(id, second);
        }
        Ok(())
    }

    /// Checks that the results with a long retention still exist.
    pub(super) async fn check_retained(&self) -> Result<(), String> {
        for (id, token) in self.ledger.retained() {
            let outcome = self.api.attach(id).await;
            let lost = || format!("{id} was deleted when an earlier run with its key would have expired");
            returns(outcome.ok_or_else(lost)?, token)?;
        }
        Ok(())
    }

    async fn touch(&self, [first, second]: [Token; 2], pause: Duration) -> Result<(), String> {
        let touch = async |token| {
            let touch = self.api.invocation("Session/touch", Some(first), token);
            number(self.api.call(&touch).await)
        };
        self.ledger.delay(first, RETENTION);
        touch(first).await?;
        sleep(pause).await;
        match touch(second).await? {
            0 => self.ledger.happened(first, "the expiry of state"),
            former if former == first => {}
            former => return Err(format!("the state {first} has become {former}")),
        }
        Ok(())
    }

    async fn edit(&self, [first, second, early, late]: [Token; 4]) -> Result<(), String> {
        let call = async |path, token| {
            let invocation = self.api.invocation(path, Some(first), token);
            value(self.api.call(&invocation).await)
        };
        call("Page/edit", first).await?;
        let (former, read) = join(call("Page/edit", second), call("Page/read", early)).await;
        let former = former?;
        let read = read?;
        let last = call("Page/read", late).await?;
        let first = page(first);
        let second = page(second);
        if (former.is_empty() || former == first) && (read == first || read == second) && last == second {
            Ok(())
        } else {
            Err(format!("the page {} has other bytes than were stored", decode(&first)))
        }
    }

    async fn schedule(&self, token: Token, overlap: Overlap) -> Result<(), String> {
        let (runs, interval) = RUNS;
        for run in 0..runs {
            let token = token + 1 + run;
            self.ledger.expect(&[Item { list: 1, token }]);
            self.ledger.delay(token, interval * run);
        }
        let definition = ScheduleDefinition {
            times: Some(ScheduleTimes { interval_ms: interval.as_millis() as u64, ..ScheduleTimes::default() }),
            service: "Programs".to_owned(),
            handler: "tick".to_owned(),
            payload: encode(token),
            overlap: overlap.into(),
            catch_up_ms: self.api.random.one_of([500, 60_000]),
            catch_up_latest: false,
            runs_max: runs.into(),
            ..ScheduleDefinition::default()
        };
        let create = |client: PartitionClient, (token, definition): (Token, _)| async move {
            let name = token.to_string();
            let put = Change::Put(definition);
            client.change_schedule(&name, Some(0), put).await.ok()
        };
        self.api.request(&(token, definition), create).await;
        while self.items(ticks(token)).await?.len() < runs as usize {
            sleep(interval).await;
        }
        Ok(())
    }

    /// The items of a list, now.
    pub(super) async fn items(&self, list: u32) -> Result<Vec<Token>, String> {
        let token = self.ledger.next_token();
        let read = self.api.invocation("List/items", Some(list), token);
        let items = value(self.api.call(&read).await)?;
        Ok(items.chunks(size_of::<Token>()).map(decode).collect())
    }
}

fn value(outcome: Outcome) -> Result<Bytes, String> {
    match outcome {
        Outcome::Value(value) => Ok(value),
        Outcome::Failure(failure) => Err(format!("a call has failed: {}", failure.message)),
    }
}

fn number(outcome: Outcome) -> Result<u32, String> {
    Ok(decode(&value(outcome)?))
}

pub(super) fn returns(outcome: Outcome, expected: u32) -> Result<(), String> {
    match number(outcome)? {
        number if number == expected => Ok(()),
        number => Err(format!("a call has returned {number} instead of {expected}")),
    }
}

fn fails(outcome: Outcome) -> Result<(), String> {
    match outcome {
        Outcome::Failure(_) => Ok(()),
        Outcome::Value(_) => Err("a handler that always fails has a result".to_owned()),
    }
}
