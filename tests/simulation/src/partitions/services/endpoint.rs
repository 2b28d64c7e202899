//! The HTTP/2 server of the services. It never crashes, but it refuses some attempts, and others hang or are cut off.
//! Start at [`Endpoint::serve`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_types::InvocationId;
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Request, Response, StatusCode};
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;

use super::catalogue::{BROKEN, MANIFEST_TYPE, always_fails, manifest_of_runners};
use super::context::{Context, Stop};
use super::handlers;
use crate::control::streams::End;
use crate::partitions::ledger::Ledger;
use crate::partitions::visits::{ATTEMPTS_MAX, Visits};
use crate::random::Random;

/// Longer than a run. The library measures this time with the real clock.
const REMEMBER_RESETS: Duration = Duration::from_secs(86_400);

/// Runs the handlers. Clones share their random choices.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) ledger: Ledger,
    pub(crate) visits: Visits,
    pub(crate) random: Arc<Random>,
    /// The share of attempts that fail.
    pub(crate) broken_attempts: f64,
    /// Counts the attempts, if this is the program of a runner.
    pub(crate) load: Option<Arc<Mutex<Load>>>,
}

/// The handlers that one program executes.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Load {
    running: u32,
    /// The most that have run at once.
    pub(crate) most: u32,
    pub(crate) begun: u32,
}

impl Endpoint {
    /// Serves the connections of all nodes.
    pub(crate) async fn serve(self, mut accepted: UnboundedReceiver<End>) {
        while let Some(stream) = accepted.recv().await {
            let endpoint = Self { ledger: self.ledger.of_this_era(), ..self.clone() };
            tokio::spawn(endpoint.serve_connection(stream));
        }
    }

    async fn serve_connection(self, stream: End) {
        let handshake = h2::server::Builder::new()
            .reset_stream_duration(REMEMBER_RESETS)
            .max_pending_accept_reset_streams(usize::MAX)
            .handshake(stream);
        let Ok(mut connection) = handshake.await else {
            return;
        };
        while let Some(Ok((request, respond))) = connection.accept().await {
            tokio::spawn(self.clone().serve_attempt(request, respond));
        }
    }

    async fn serve_attempt(self, request: Request<RecvStream>, respond: SendResponse<Bytes>) {
        let random = &self.random;
        if self.load.is_some() {
            return self.serve_for_runner(request, respond).await;
        }
        if request.uri().path().contains(BROKEN) {
            return;
        }
        if let Some(id) = failing(&request) {
            // Refusals do not count toward the maximum of attempts.
            if self.visits.of(id).len() < 3 && random.chance(0.25) {
                self.count(id, false);
                return refuse(respond);
            }
            return self.run(request, respond).await;
        }
        let fault = random.chance(self.broken_attempts);
        match fault.then(|| random.index(10)) {
            None => self.run(request, respond).await,
            Some(0) => sleep(Duration::from_secs(3)).await,
            Some(1 | 2) => refuse(respond),
            // Dropping the stream resets it.
            Some(_) => drop(timeout(random.millis(0..30), self.run(request, respond)).await),
        }
    }

    async fn serve_for_runner(&self, request: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
        if request.uri().path() == "/discover" {
            let head = Response::builder().header("content-type", MANIFEST_TYPE).body(()).expect("it is constant");
            // The node may have died.
            let _ = respond
                .send_response(head, false)
                .and_then(|mut body| body.send_data(manifest_of_runners().into(), true));
            return;
        }
        self.run(request, respond).await;
    }

    async fn run(&self, request: Request<RecvStream>, respond: SendResponse<Bytes>) {
        let path = request.uri().path().to_owned();
        let failing = failing(&request);
        let context = Context::open(request, respond, self.ledger.clone(), self.random.clone());
        if let Some(mut context) = context.await {
            let handler = path.split_once("/invoke/").unwrap_or_default().1;
            if let Some(mut load) = self.load.as_ref().map(|load| load.lock()) {
                *load =
                    Load { running: load.running + 1, most: load.most.max(load.running + 1), begun: load.begun + 1 };
            }
            let result = handlers::run(handler, &mut context).await;
            self.load.iter().for_each(|load| load.lock().running -= 1);
            match (failing, &result) {
                (Some(id), Err(Stop::Retry)) => self.count(id, true),
                // An invocation that was suspended has the full number of attempts again.
                (Some(id), Err(Stop::Sdk(_))) => self.visits.excuse(id, ATTEMPTS_MAX),
                _ => {}
            }
            context.end(result).await;
        }
    }

    fn count(&self, id: InvocationId, has_run: bool) {
        tracing::debug!(%id, has_run, "the service fails an attempt");
        if let Err(violation) = self.visits.add(id, has_run) {
            self.ledger.fail(violation);
        }
    }
}

/// The invocation of a request, if its service always fails.
fn failing(request: &Request<RecvStream>) -> Option<InvocationId> {
    let service = request.uri().path().rsplit('/').nth(1)?;
    always_fails(service).then(|| {
        let id = request.headers()["x-restate-invocation-id"].to_str();
        id.unwrap_or_default().parse().expect("a valid id")
    })
}

fn refuse(mut respond: SendResponse<Bytes>) {
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    // The node may have ended the attempt.
    let _ = respond.send_response(response, true);
}
