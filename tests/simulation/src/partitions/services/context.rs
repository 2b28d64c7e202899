//! A small SDK for the simulated handlers. It connects a stream to the state machine that the official SDKs share, so
//! replay and validation are theirs. Start at [`Context::open`].

use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use abide_clock::{sleep, time_of_day, timeout};
use abide_service_protocol::replay;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{Request, Response, header};
use restate_sdk_shared_core::{
    AwaitResponse, CoreVM, Error, Input, NonEmptyValue, NotificationHandle, PayloadOptions, RetryPolicy, RunExitResult,
    Target, TerminalFailure, UnresolvedFuture, VM as _, VMOptions, Value,
};

use crate::partitions::ledger::Ledger;
use crate::partitions::program::Token;
use crate::random::Random;

/// The code of a cancelled or killed invocation.
pub(crate) const CANCELLED: u16 = 409;

/// Why a handler does not return a value.
#[derive(Debug)]
pub(super) enum Stop {
    /// The result of the invocation.
    Failed(TerminalFailure),
    /// The attempt ends, because the SDK has suspended or found an error.
    Sdk(Error),
    /// The attempt ends, because a side effect or the handler has failed.
    Retry,
    /// The attempt ends, because its stream is broken.
    Broken,
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Sdk(error)
    }
}

impl Stop {
    pub(super) fn failed(code: u16, message: &str) -> Self {
        Self::Failed(TerminalFailure { code, message: message.to_owned(), metadata: Vec::new() })
    }
}

/// One attempt, as its handler sees it.
pub(super) struct Context {
    pub(super) vm: CoreVM,
    pub(super) input: Input,
    pub(super) ledger: Ledger,
    /// A side effect takes one of these numbers of milliseconds. `None`: no time.
    pub(super) step_millis: Option<[u64; 4]>,
    /// Whether the request only checks a journal. Such a replay always ends with an error at its barrier.
    is_replay: bool,
    pub(super) random: Arc<Random>,
    request: RecvStream,
    response: SendStream<Bytes>,
}

impl Context {
    /// Answers the request and reads the journal. `None` if the stream breaks.
    pub(super) async fn open(
        request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
        ledger: Ledger,
        random: Arc<Random>,
    ) -> Option<Self> {
        let (head, mut request) = request.into_parts();
        let content_type = head.headers.get(header::CONTENT_TYPE)?;
        let name = header::CONTENT_TYPE.to_string();
        let headers = vec![(name, content_type.to_str().ok()?.to_owned())];
        let mut vm = CoreVM::new(headers, VMOptions::default()).expect("a supported version");
        let mut response = Response::new(());
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, content_type.clone());
        let response = respond.send_response(response, false).ok()?;
        while !vm.is_ready_to_execute().ok()? {
            read(&mut request, &mut vm).await.ok()?;
        }
        let input = vm.sys_input().expect("a journal begins with the input");
        let is_replay = head.headers.contains_key(replay::HEADER);
        Some(Self { vm, input, ledger, is_replay, step_millis: Some([0, 2, 20, 150]), random, request, response })
    }

    /// Ends the attempt with what the handler has returned.
    pub(super) async fn end(mut self, result: Result<Bytes, Stop>) {
        let ended = match result {
            Ok(value) => self.output(NonEmptyValue::Success(value)),
            Err(Stop::Failed(failure)) => self.output(NonEmptyValue::Failure(failure)),
            Err(Stop::Sdk(error)) => Err(error),
            Err(Stop::Retry | Stop::Broken) => {
                self.vm.notify_error(Error::internal("try again"), None);
                Ok(())
            }
        };
        // The handlers are deterministic, so the SDK finds errors only in what the node has sent.
        if let Some(error) = ended.err().filter(|error| !error.is_suspended_error() && !self.is_replay) {
            let id = &self.input.invocation_id;
            self.ledger.fail(format!("the SDK rejects {id}: {error}"));
        }
        if self.response.send_data(self.vm.take_output(), true).is_ok() {
            while let Some(Ok(_)) = self.request.data().await {}
        }
    }

    fn output(&mut self, value: NonEmptyValue) -> Result<(), Error> {
        self.vm.sys_write_output(value, PayloadOptions::default())?;
        self.vm.sys_end()
    }

    /// Waits for a result. A cancellation is a failure.
    pub(super) async fn wait(&mut self, handle: NotificationHandle) -> Result<Value, Stop> {
        self.wait_for_any(&[handle]).await
    }

    /// Waits for the first of some results.
    pub(super) async fn wait_for_any(&mut self, handles: &[NotificationHandle]) -> Result<Value, Stop> {
        self.drive(handles, None).await
    }

    /// Waits for a result that is a value.
    pub(super) async fn value(&mut self, handle: NotificationHandle) -> Result<Bytes, Stop> {
        match self.wait(handle).await? {
            Value::Success(value) => Ok(value),
            _ => Ok(Bytes::new()),
        }
    }

    /// Runs a side effect that returns the number of its execution. The first ones fail.
    pub(super) async fn run(&mut self, token: Token, failures: u32) -> Result<(), Stop> {
        let handle = self.vm.sys_run(token.to_string())?.handle;
        let result = self.drive(&[handle], Some((token, failures))).await?;
        if let Value::Success(value) = result {
            if !value.ends_with(&encode(token)) {
                self.ledger.fail(format!("step {token} has received the result of another step: {value:?}"));
            }
            self.ledger.received(token, decode(&value).into());
        }
        Ok(())
    }

    /// Runs a step that returns `value`. A replay returns the value of the attempt that has stored the step.
    pub(super) async fn remember(&mut self, name: &str, value: Bytes) -> Result<Bytes, Stop> {
        let handle = self.vm.sys_run(name.to_owned())?.handle;
        if let AwaitResponse::ExecuteRun(_) = self.vm.do_await(UnresolvedFuture::Single(handle))? {
            self.vm.propose_run_completion(handle, RunExitResult::Success(value), RetryPolicy::Infinite)?;
        }
        self.value(handle).await
    }

    async fn drive(
        &mut self,
        handles: &[NotificationHandle],
        side_effect: Option<(Token, u32)>,
    ) -> Result<Value, Stop> {
        loop {
            let futures = handles.iter().copied().map(UnresolvedFuture::Single);
            let progress = self.vm.do_await(UnresolvedFuture::FirstCompleted(futures.collect()))?;
            match (progress, side_effect) {
                (AwaitResponse::CancelSignalReceived, _) => {
                    return Err(Stop::failed(CANCELLED, "cancelled"));
                }
                (AwaitResponse::AnyCompleted, _) => {
                    for handle in handles {
                        match self.vm.take_notification(*handle)? {
                            Some(Value::Failure(failure)) => return Err(Stop::Failed(failure)),
                            Some(value) => return Ok(value),
                            None => {}
                        }
                    }
                }
                (AwaitResponse::ExecuteRun(handle), Some((token, failures))) => {
                    self.execute(handle, token, failures).await?;
                }
                _ => {
                    self.flush()?;
                    read(&mut self.request, &mut self.vm).await?;
                }
            }
        }
    }

    async fn execute(&mut self, handle: NotificationHandle, token: Token, failures: u32) -> Result<(), Stop> {
        self.flush()?;
        let execution = self.ledger.execute(token);
        if let Some(millis) = self.step_millis {
            sleep(Duration::from_millis(self.random.one_of(millis))).await;
        }
        if execution <= failures {
            return Err(Stop::Retry);
        }
        let result = RunExitResult::Success([encode(execution), encode(token)].concat().into());
        Ok(self.vm.propose_run_completion(handle, result, RetryPolicy::Infinite)?)
    }

    /// Keeps the attempt running for some time, without an entry in the journal.
    pub(super) async fn work(&mut self, duration: Duration) -> Result<(), Stop> {
        self.flush()?;
        let reset = poll_fn(|context| self.response.poll_reset(context));
        match timeout(duration, reset).await {
            Ok(_) => Err(Stop::Broken),
            Err(_) => Ok(()),
        }
    }

    /// Starts a sleep.
    pub(super) fn sleep(&mut self, duration: Duration) -> Result<NotificationHandle, Error> {
        self.vm.sys_sleep(String::new(), after(duration), None)
    }

    /// Reads a state entry. Empty if there is none.
    pub(super) async fn get(&mut self, name: &str) -> Result<Bytes, Stop> {
        let options = PayloadOptions::default();
        let handle = self.vm.sys_state_get(name.to_owned(), None, options)?;
        self.value(handle).await
    }

    pub(super) fn set(&mut self, name: &str, value: Bytes) -> Result<(), Error> {
        let options = PayloadOptions::default();
        self.vm.sys_state_set(name.to_owned(), value, None, options)
    }

    /// Calls a handler and waits for its result.
    pub(super) async fn call(&mut self, target: Target, input: Bytes) -> Result<Bytes, Stop> {
        let call = self.vm.sys_call(target, input, None, PayloadOptions::default())?;
        self.value(call.call_notification_handle).await
    }

    /// Calls a handler without waiting. The result of the returned handle is the id of the callee.
    pub(super) fn send(
        &mut self,
        target: Target,
        input: Bytes,
        delay: Option<Duration>,
    ) -> Result<NotificationHandle, Error> {
        let at = delay.map(after);
        let options = PayloadOptions::default();
        let sent = self.vm.sys_send(target, input, at, None, options)?;
        Ok(sent.invocation_id_notification_handle)
    }

    fn flush(&mut self) -> Result<(), Stop> {
        let output = self.vm.take_output();
        if output.is_empty() {
            return Ok(());
        }
        let sent = self.response.send_data(output, false);
        sent.map_err(|_| Stop::Broken)
    }
}

async fn read(request: &mut RecvStream, vm: &mut CoreVM) -> Result<(), Stop> {
    match request.data().await {
        Some(Ok(data)) => {
            // It fails only if the stream is closed, which the next read reports.
            let _ = request.flow_control().release_capacity(data.len());
            vm.notify_input(data);
        }
        Some(Err(_)) => return Err(Stop::Broken),
        None => vm.notify_input_closed(),
    }
    Ok(())
}

/// The time of day after `duration`, since 1970.
fn after(duration: Duration) -> Duration {
    time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default() + duration
}

/// The payload for a number.
pub(crate) fn encode(number: u32) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// The number at the beginning of a payload; 0 if it is empty.
pub(crate) fn decode(payload: &[u8]) -> u32 {
    payload.first_chunk().copied().map_or(0, u32::from_be_bytes)
}
