//! The handlers of all simulated services. Inputs and results are numbers, mostly tokens. Start at [`run`].

use std::time::Duration;

use bytes::Bytes;
use restate_sdk_shared_core::{AttachInvocationTarget, NonEmptyValue, PayloadOptions, Target, VM as _, Value};

pub(crate) use super::context::{CANCELLED, decode, encode};
use super::context::{Context, Stop};
use crate::partitions::program::{Item, Step, Token};
use crate::partitions::visits::ATTEMPTS_MAX;

/// The message of a cancelled handler that has sent its compensation.
pub(crate) const UNDONE: &str = "undone";
/// The messages of `Programs/narrate`.
pub(crate) const NARRATED: usize = 4;
/// Distinguishes the side effect of a handler from its result, which has the same token otherwise.
const SIDE_EFFECT: Token = 1 << 31;
/// The same for its random numbers, which all attempts must share.
const RANDOM: Token = 1 << 30;
/// Marks the input of a child of `Scoped`.
const CHILD: Token = 1 << 29;
/// Marks the step of `Rental`, whose item can have a side effect too.
const DEPOSIT: Token = 1 << 28;

/// Runs the handler `service/handler`.
pub(super) async fn run(handler: &str, context: &mut Context) -> Result<Bytes, Stop> {
    let token = decode(&context.input.input);
    match handler {
        "List/append" => append(context, token).await,
        "List/items" => context.get("items").await,
        "Programs/run" => run_program(context, token).await,
        "Programs/undoable" => run_undoable(context, token).await,
        "Programs/complete" => complete_awakeable(context, token),
        "Programs/tick" => tick(context, token).await,
        "Programs/scatter" => scatter(context, token),
        "Programs/order" => order(context, token).await,
        "Programs/narrate" => narrate(context, token).await,
        "Programs/refund" => refund(context, token).await,
        "Rental/run" => rent(context, token).await,
        "Payment/run" => pay(context, token).await,
        "Vote/run" => count_vote(context, token).await,
        "Vote/cast" => cast_vote(context, token).await,
        "Receipt/run" | "Session/touch" | "Hot/swap" => swap(context, token).await,
        "Page/edit" => edit_page(context, token).await,
        "Page/read" => context.get("text").await,
        "Scoped/run" => run_scoped(context, token).await,
        "Checkout/run" => super::checkout::run(context, token).await,
        "Echo/run" => Ok(encode(token)),
        "Steps/run" => run_three_steps(context, token).await,
        "Render/run" => render(context, token).await,
        // A node waits four seconds for steps, and those of runners can be longer.
        "Programs/toil" => toil(context, token, [2, 150, 1000, 1500]).await,
        "Render/toil" => toil(context, token, [2, 150, 1500, TOIL_STEP_MILLIS_MAX]).await,
        "Climber/run" => climb(context, token).await,
        "Limited/run" | "Nested/run" => context.run(token, 0).await.map(|()| encode(token)),
        // A client leaves the note when the handler may succeed.
        "Flaky/run" if context.ledger.note(token).is_some() => Ok(encode(token)),
        "Flaky/run" | "Doomed/run" | "Patient/run" => Err(Stop::Retry),
        other => unreachable!("{other} is not registered"),
    }
}

/// The path of the stream that belongs to a token.
pub(crate) fn stream_of(token: Token) -> String {
    format!("Programs/{token}/story")
}

/// Owns a stream and appends the numbers up to [`NARRATED`], around a step. With an even token, it then waits for its
/// kill.
async fn narrate(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let stream = |handler| Target { key: Some(stream_of(token)), ..target(abide_types::STREAMS_SERVICE, handler) };
    context.send(stream("own"), Bytes::new(), None)?;
    context.call(stream("append"), "0".into()).await?;
    context.run(token | SIDE_EFFECT, 1).await?;
    for number in 1..NARRATED {
        context.send(stream("append"), number.to_string().into(), None)?;
    }
    if token.is_multiple_of(2) {
        run_step(context, &Step::Forever).await?;
    }
    Ok(encode(token))
}

/// Appends the token to a list and returns its position. Some calls hold the lock for a while.
async fn append(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    context.ledger.happened(token, "the delayed call");
    let items = context.get("items").await?;
    if token.is_multiple_of(8) {
        context.run(token | SIDE_EFFECT, 0).await?;
    }
    context.set("items", [items.clone(), encode(token)].concat().into())?;
    Ok(encode((items.len() / size_of::<Token>()) as u32))
}

/// Runs a side effect. Where the protocol tells the scope, most calls then await a child that needs a place in it.
async fn run_scoped(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    if token & CHILD == 0 {
        context.run(token, 0).await?;
        if let Some(scope) = context.input.scope.clone().filter(|_| !token.is_multiple_of(4)) {
            let child = Target { scope: Some(scope), ..target("Scoped", "run") };
            let result = context.call(child, encode(token | CHILD)).await?;
            expect(context, token | CHILD, &result);
        }
    }
    Ok(encode(token))
}

/// Runs three side effects that take no time.
async fn run_three_steps(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    context.step_millis = None;
    for step in 0..3 {
        context.run((3 * token + step) | SIDE_EFFECT, 0).await?;
    }
    Ok(encode(token))
}

/// Takes long enough for a fault to meet it.
async fn render(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    context.work(Duration::from_millis(100)).await?;
    run_three_steps(context, token).await
}

/// The number of steps of `toil`, whose tokens follow that of its call.
pub(crate) const TOIL_STEPS: u32 = 16;
/// The longest of these steps.
pub(crate) const TOIL_STEP_MILLIS_MAX: u64 = 12_000;

async fn toil(context: &mut Context, token: Token, step_millis: [u64; 4]) -> Result<Bytes, Stop> {
    context.step_millis = Some(step_millis);
    for step in 1..=TOIL_STEPS {
        context.run(token + step, 0).await?;
    }
    Ok(encode(token))
}

/// Fails in its first step until one attempt is left. That attempt completes the step, and fails some time later. A
/// leader that takes over in between finds both earlier failures and progress.
async fn climb(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    context.run(token, ATTEMPTS_MAX - 1).await?;
    context.work(Duration::from_millis(600)).await?;
    Err(Stop::Retry)
}

/// Runs the steps of a program and returns its token.
async fn run_program(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    context.ledger.happened(token, "the delayed program");
    context.ledger.received(token | RANDOM, context.input.random_seed);
    let program = context.ledger.program(token);
    for step in &program.expect("clients add programs first").steps {
        run_step(context, step).await?;
    }
    Ok(encode(token))
}

/// Runs a program. If it is cancelled, it appends its own token to the first list.
async fn run_undoable(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    match run_program(context, token).await {
        Err(Stop::Failed(failure)) if failure.code == CANCELLED => {
            context.send(list(Item { list: 0, token }), encode(token), None)?;
            Err(Stop::failed(CANCELLED, UNDONE))
        }
        other => other,
    }
}

/// Waits for its cancellation, and then compensates for longer than a failover takes. A second cancellation fails it.
async fn refund(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    context.run(token | SIDE_EFFECT, 0).await?;
    context.ledger.leave_note(token, String::new());
    match run_step(context, &Step::Forever).await {
        Err(Stop::Failed(failure)) if failure.code == CANCELLED => {}
        other => other?,
    }
    let compensation = context.sleep(Duration::from_secs(6))?;
    context.wait(compensation).await.map(|_| encode(token))
}

async fn run_step(context: &mut Context, step: &Step) -> Result<(), Stop> {
    match step {
        Step::Run { token, failures } => context.run(*token, *failures).await?,
        Step::Sleep(sleeps) => sleep_all(context, sleeps).await?,
        Step::Append(item) => call_append(context, *item, None).await?,
        Step::AppendTwice(item) => {
            for _ in 0..2 {
                call_append(context, *item, Some(item.token.to_string())).await?;
            }
        }
        Step::Send(items) => {
            for item in items {
                context.send(list(*item), padded(item.token), None)?;
            }
        }
        Step::SendLater(item, delay) => {
            context.ledger.delay(item.token, *delay);
            context.send(list(*item), encode(item.token), Some(*delay))?;
        }
        Step::Call(callee) => {
            let result = context.call(programs("run"), encode(callee.token)).await?;
            expect(context, callee.token, &result);
        }
        Step::Attach(callee) => send_and_attach(context, callee.token).await?,
        Step::Awakeable(token) => {
            let awakeable = context.vm.sys_awakeable()?;
            let input = [&encode(*token)[..], awakeable.id.as_bytes()].concat();
            context.send(programs("complete"), input.into(), None)?;
            let result = context.value(awakeable.handle).await?;
            expect(context, *token, &result);
        }
        Step::Approval(token) => {
            let awakeable = context.vm.sys_awakeable()?;
            context.ledger.leave_note(*token, awakeable.id);
            let result = context.value(awakeable.handle).await?;
            expect(context, *token, &result);
        }
        Step::Timeout(token, duration) => {
            context.ledger.delay(*token, *duration);
            let handles = [context.vm.sys_awakeable()?.handle, context.sleep(*duration)?];
            context.wait_for_any(&handles).await?;
            context.ledger.happened(*token, "the timeout");
        }
        Step::Forever => {
            let sleep = context.sleep(Duration::from_secs(86_400))?;
            context.wait(sleep).await?;
            context.ledger.fail("a sleep of a day has ended".to_owned());
        }
    }
    Ok(())
}

async fn sleep_all(context: &mut Context, sleeps: &[(Token, Duration)]) -> Result<(), Stop> {
    let mut started = Vec::new();
    for (token, duration) in sleeps {
        context.ledger.delay(*token, *duration);
        started.push((*duration, *token, context.sleep(*duration)?));
    }
    // The shortest one first, so that a longer one does not hide its early end.
    started.sort();
    for (_, token, handle) in started {
        context.wait(handle).await?;
        context.ledger.happened(token, "the end of sleep");
    }
    Ok(())
}

async fn call_append(context: &mut Context, item: Item, key: Option<String>) -> Result<(), Stop> {
    let target = Target { idempotency_key: key, ..list(item) };
    let position = context.call(target, encode(item.token)).await?;
    context.ledger.received(item.token, decode(&position).into());
    Ok(())
}

async fn send_and_attach(context: &mut Context, token: Token) -> Result<(), Stop> {
    // The key retains the result.
    let target = Target { idempotency_key: Some(token.to_string()), ..programs("run") };
    let sent = context.send(target, encode(token), None)?;
    if let Value::InvocationId(id) = context.wait(sent).await? {
        let target = AttachInvocationTarget::InvocationId(id);
        let attached = context.vm.sys_attach_invocation(target)?;
        let result = context.value(attached).await?;
        expect(context, token, &result);
    }
    Ok(())
}

/// Completes the awakeable whose id follows the token in the input.
fn complete_awakeable(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let id = String::from_utf8_lossy(&context.input.input[size_of::<Token>()..]).into_owned();
    let value = NonEmptyValue::Success(encode(token));
    let options = PayloadOptions::default();
    context.vm.sys_complete_awakeable(id, value, options)?;
    Ok(Bytes::new())
}

/// One run of a schedule. It appends the next of the tokens that follow that of the schedule.
async fn tick(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let counter = Target { key: Some(ticks(token).to_string()), ..target("List", "append") };
    // An odd token, so that it has no side effect.
    let number = decode(&context.call(counter, encode(SIDE_EFFECT | 1)).await?);
    let token = token + 1 + number;
    context.ledger.happened(token, "the scheduled run");
    context.send(list(Item { list: 1, token }), encode(token), None)?;
    Ok(Bytes::new())
}

/// Sends messages to all partitions. Nothing depends on them, so a recovery may lose or repeat them.
fn scatter(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    for number in 0..4 {
        let session = Target { key: Some(format!("{token}-{number}")), ..target("Session", "touch") };
        context.send(session, encode(token), None)?;
    }
    Ok(Bytes::new())
}

/// Awaits a call of a list, which is usually in another partition.
async fn order(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let list = Target { key: Some(order_list(token).to_string()), ..target("List", "append") };
    context.call(list, encode(token)).await
}

/// The list to which an order is appended. No other job uses it.
pub(crate) fn order_list(token: Token) -> u32 {
    u32::MAX - token % 7
}

/// The list that counts the runs of a schedule.
pub(crate) fn ticks(schedule: Token) -> u32 {
    u32::from(u8::MAX) + schedule
}

/// A workflow that fails with its payment, while a timeout is open. Its state must survive the repair.
async fn rent(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    context.ledger.received(token | RANDOM, context.input.random_seed);
    context.set("page", page(token))?;
    context.run(token | DEPOSIT, 0).await?;
    context.sleep(Duration::from_secs(86_400))?;
    context.call(Target { key: Some(format!("card-{token}")), ..target("Payment", "run") }, encode(token)).await?;
    Ok(encode(decode(&context.get("page").await?)))
}

/// Appends the token to the first list, and then fails unless it is a repair.
async fn pay(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let id = context.input.invocation_id.clone();
    call_append(context, Item { list: 0, token }, None).await?;
    if context.ledger.note(token).is_none() {
        context.ledger.leave_note(token, id.clone());
    }
    if context.ledger.note(token) == Some(id) { Err(Stop::failed(500, "a bug")) } else { Ok(Bytes::new()) }
}

/// Waits for the first vote and returns it.
async fn count_vote(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    context.run(token | SIDE_EFFECT, 0).await?;
    context.set("token", encode(token))?;
    let vote = context.vm.sys_get_promise("vote".to_owned())?;
    context.value(vote).await
}

/// Fails unless it is the first vote. Each vote also resolves a promise of its own, often after the run has completed.
async fn cast_vote(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let value = NonEmptyValue::Success(encode(token));
    let own = context.vm.sys_complete_promise(token.to_string(), value.clone(), PayloadOptions::default())?;
    context.value(own).await?;
    let cast = context.vm.sys_complete_promise("vote".to_owned(), value, PayloadOptions::default())?;
    context.value(cast).await
}

/// Stores the token and returns the former one.
async fn swap(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let former = context.get("token").await?;
    context.set("token", encode(token))?;
    Ok(former)
}

/// Replaces a large value with a similar one. Only some calls read it first, so that not all journals keep the former
/// one.
async fn edit_page(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let former = if token.is_multiple_of(2) { context.get("text").await? } else { Bytes::new() };
    context.set("text", page(token))?;
    Ok(former)
}

/// A large value that begins with a token. Its end is the same for all tokens, so that they share pieces. Some
/// values repeat that end, so that one value has the same piece several times.
pub(crate) fn page(token: Token) -> Bytes {
    let words = (token % 500..2000).map(|number| number.wrapping_mul(0x9e37_79b9));
    let repetitions = if token.is_multiple_of(3) { 4 } else { 1 };
    let words = std::iter::once(token).chain(std::iter::repeat_n(words, repetitions).flatten());
    words.flat_map(u32::to_be_bytes).collect()
}

fn expect(context: &Context, token: Token, result: &[u8]) {
    let result = decode(result);
    if result != token {
        let violation = format!("step {token} has received the result of {result}");
        context.ledger.fail(violation);
    }
}

/// Some messages are large, so that they exceed limits in bytes.
fn padded(token: Token) -> Bytes {
    let padding = if token.is_multiple_of(7) { 3000 } else { 0 };
    [&encode(token)[..], &vec![0; padding]].concat().into()
}

fn list(item: Item) -> Target {
    Target { key: Some(item.list.to_string()), ..target("List", "append") }
}

fn programs(handler: &str) -> Target {
    target("Programs", handler)
}

pub(super) fn target(service: &str, handler: &str) -> Target {
    Target {
        service: service.to_owned(),
        handler: handler.to_owned(),
        key: None,
        idempotency_key: None,
        scope: None,
        limit_key: None,
        headers: Vec::new(),
    }
}
