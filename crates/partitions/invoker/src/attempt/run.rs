//! Runs one attempt, from the choice of its endpoint until its stream is closed. Start at [`run`].

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;

use abide_clock::{now, sleep_until, timeout};
use abide_dial_in::{AttemptTimeouts, Departure};
use abide_orphans::Origin;
use abide_schema::FunctionArn;
use abide_service_protocol::ErrorCode;
use abide_types::InvocationId;
use futures::future::OptionFuture;
use http::HeaderValue;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::api::{Attempt, Effect, OutageWaiter, ToAttempt};
use crate::attempt::driver::Driver;
use crate::attempt::handover::{Reporter, Started, StreamEnd};
use crate::attempt::plan::{Plan, StartError, plan, request};
use crate::attempt::shared::Shared;
use crate::attempt::slots::Claim;
use crate::attempt::trace::Recorder;
use crate::connection::error::ExchangeError;
use crate::failure::AttemptError;
use crate::options::InvokerOptions;
use crate::outages::Cause;
use crate::registry::balancer::NoInstance;
use crate::transport::exchange::Exchange;
use crate::transport::pool::Remote;

/// The maximum number of instances to which an attempt tries to connect before it fails.
const INSTANCES_MAX: u32 = 3;

/// Runs an attempt until it has ended or is cancelled.
pub(crate) async fn run(
    shared: &Shared,
    Claim { slot, memory }: Claim,
    mut attempt: Attempt,
    reporter: Reporter,
    messages: mpsc::Receiver<ToAttempt>,
    token: &CancellationToken,
) {
    let invocation = attempt.invocation;
    let has_assignment = attempt.assignment.is_some();
    let cancelled = token.cancelled();
    let mut cancelled = pin!(cancelled);
    let mut recorder = Recorder::new(&shared.options.tracer, &attempt);
    let mut outage_waiter = None;
    let started = async {
        shared.unfinished.reset(&attempt.invocation).await;
        let memory = OptionFuture::from(memory).await;
        let started = start_exchange(shared, &mut attempt, &reporter, &mut recorder, &mut outage_waiter).await;
        (started, memory)
    };
    let (started, replay_memory) = tokio::select! {
        biased;
        () = &mut cancelled => return,
        started = started => started,
    };
    let started = match started {
        Ok(started) => started,
        Err((error, deployment)) => {
            // Only the driver sends the input.
            let failed = shared.failed(error.unreached(), deployment);
            if let Some(recorder) = &mut recorder {
                recorder.record(&failed);
            }
            let effects = outage_waiter.map(Effect::Unreachable).into_iter().chain([failed]);
            tokio::select! {
                () = &mut cancelled => {}
                _ = reporter.sender.send(reporter.effects(effects.collect())) => {}
            }
            return;
        }
    };
    // Without the box, the task would have room for one driver in each function that takes it.
    let mut driver = Box::new(Driver::new(shared, attempt, started, reporter, messages, token));
    driver.slot = Some(slot);
    driver.recorder = recorder;
    driver.replay_memory = replay_memory;
    let mut sleep = pin!(sleep_until(driver.deadline()));
    let ended = poll_fn(|cx| {
        if cancelled.as_mut().poll(cx).is_ready() {
            return Poll::Ready(StreamEnd::Aborted);
        }
        driver.poll(cx, sleep.as_mut())
    })
    .await;
    driver.slot = None;
    if let Some(broken) = driver.broken_tunnel.take() {
        return Box::pin(driver.hold(*broken)).await;
    }
    // Without an assignment, a leader also aborts its attempts when it steps down.
    if has_assignment && token.is_cancelled() {
        return driver.exchange.reset(Departure::Aborted);
    }
    let unavailable = driver.unavailable.take();
    // Close the stream before the probe, which may need the connection of this attempt.
    close(shared, invocation, driver, ended).await;
    if let Some(unavailable) = unavailable {
        // Box the future, so that it does not enlarge the tasks of all other attempts.
        token.run_until_cancelled(Box::pin(unavailable.settle(shared))).await;
    }
}

/// Closes the stream of an attempt that has ended.
async fn close(shared: &Shared, invocation: InvocationId, mut driver: Box<Driver<'_>>, ended: StreamEnd) {
    let drain_timeout = shared.options.drain_timeout;
    match ended {
        StreamEnd::Drain => {
            let drained = timeout(drain_timeout, poll_fn(|cx| driver.poll_drain(cx))).await;
            if drained.is_err() {
                driver.exchange.reset(Departure::Left);
            }
        }
        StreamEnd::Unfinished => {
            let stream = shared.unfinished.add(invocation);
            let has_ended = tokio::select! {
                drained = timeout(drain_timeout, poll_fn(|cx| driver.poll_drain(cx))) => drained.is_ok(),
                () = stream.until_reset() => false,
            };
            if !has_ended {
                driver.exchange.reset(Departure::Left);
            }
        }
        StreamEnd::Aborted => driver.exchange.reset(driver.departure),
    }
}

/// Sends the head of the request. Sets `outage_waiter` if the deployment is unreachable.
async fn start_exchange(
    shared: &Shared,
    attempt: &mut Attempt,
    reporter: &Reporter,
    recorder: &mut Option<Recorder>,
    outage_waiter: &mut Option<OutageWaiter>,
) -> Result<Started, StartError> {
    let schema = shared.schema.borrow().clone();
    let (plan, deployment) = plan(&schema, attempt)?;
    if let (Some(version), Some(input)) = (plan.code_version, attempt.journal.first_mut()) {
        input.set_code_version(version);
    }
    if !attempt.state.is_empty() {
        let is_function = FunctionArn::is_arn(&deployment.uri);
        shared.request_limits.fit_state(attempt, plan.deployment, is_function, now());
    }
    check_state(&shared.options, attempt).map_err(|error| (error, Some(plan.deployment)))?;
    let mut instances_left = INSTANCES_MAX;
    let since = now();
    loop {
        let remote = shared.remote(&schema, deployment).await;
        let remote = remote.map_err(|error| {
            let mut failure = AttemptError::coded(ErrorCode::Rt0010, error.to_string());
            if !matches!(error, NoInstance::Address(_)) {
                let cause = Cause::connection(error.to_string(), since);
                *outage_waiter = Some(shared.outages.failed(plan.deployment, cause));
                failure = failure.not_started();
            }
            (failure, Some(plan.deployment))
        })?;
        if let Some(recorder) = recorder {
            let id = plan.deployment.to_string();
            recorder.runs_at(id, remote.uri(), plan.version.number());
        }
        let mut request = request(shared, &remote, &plan, attempt);
        if remote.address.runners.is_some() {
            let timeouts = AttemptTimeouts {
                inactivity: plan.inactivity_timeout,
                step_max: plan.inactivity_timeout + plan.abort_timeout,
                request_limit: plan.request_limit,
            };
            timeouts.put(request.headers_mut());
            let origin = origin_of(attempt, &plan);
            let text = origin.and_then(|origin| HeaderValue::try_from(origin.to_string()).ok());
            request.headers_mut().extend(text.map(|text| (abide_dial_in::ORIGIN, text)));
            // The leader has chosen the slot for the deployment that the schema had then.
            let slot = attempt.runner.take().filter(|slot| remote.address.runners.as_deref() == Some(slot.name()));
            let slot = slot.ok_or_else(|| ExchangeError::Refused("the deployment has changed".to_owned()));
            return match slot.and_then(|slot| Exchange::at_runner(slot, request)) {
                Ok(exchange) => Ok(Started { exchange, plan, remote, origin }),
                Err(error) => Err(((&error).into(), Some(plan.deployment))),
            };
        }
        let started = report_wait(pin!(Exchange::start(&remote, plan.http_version, request)), &remote, reporter).await;
        let error = match started {
            Ok(exchange) => {
                return Ok(Started { exchange, plan, remote, origin: None });
            }
            Err(error) => error,
        };
        if let Some(health) = &remote.health {
            health.on_error(&error, now());
        }
        shared.metrics.unanswered(plan.request_type());
        instances_left -= 1;
        // If connecting has failed, nothing was sent, so another registered instance can run the attempt.
        let has_others = remote.uri() != deployment.uri && instances_left > 0;
        if !has_others || !matches!(error, ExchangeError::Connect(_)) {
            let cause = Cause::of_error(&error, since);
            *outage_waiter = cause.map(|cause| shared.outages.failed(plan.deployment, cause));
            return Err(((&error).into(), Some(plan.deployment)));
        }
    }
}

/// Awaits the start of an exchange. Tells the leader if that waits for a connection, so that the invocation does not
/// seem to be running.
async fn report_wait<T>(mut starting: Pin<&mut impl Future<Output = T>>, remote: &Remote, reporter: &Reporter) -> T {
    let without_wait = poll_fn(|cx| match starting.as_mut().poll(cx) {
        Poll::Pending if remote.lacks_connections() => Poll::Ready(None),
        polled => polled.map(Some),
    });
    if let Some(started) = without_wait.await {
        return started;
    }
    // Box the future, so that it does not enlarge the tasks of all other attempts.
    Box::pin(async {
        reporter.send(vec![Effect::AwaitsConnection(true)]).await;
        let started = starting.await;
        reporter.send(vec![Effect::AwaitsConnection(false)]).await;
        started
    })
    .await
}

/// `None` if the attempt cannot outlive its leader.
fn origin_of(attempt: &Attempt, plan: &Plan) -> Option<Origin> {
    Some(Origin {
        invocation: attempt.invocation,
        assignment: attempt.assignment.filter(|_| plan.can_replay)?,
        attempt: attempt.attempt.0,
        deployment: plan.deployment,
        protocol: plan.version.number(),
        code_version: plan.code_version,
    })
}

/// Checks that each state entry fits into the memory limit of one attempt, as each message of the endpoint must.
fn check_state(options: &InvokerOptions, attempt: &Attempt) -> Result<(), AttemptError> {
    let max = options.payload_bytes_max();
    let Some((key, value)) = attempt.state.iter().find(|(_, value)| max < value.len()) else {
        return Ok(());
    };
    let key = String::from_utf8_lossy(key);
    let what = format!("the state {key:?} has {} bytes", value.len());
    Err(options.exceeds_memory(&what))
}
