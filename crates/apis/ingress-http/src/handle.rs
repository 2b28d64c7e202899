//! Handles one request. Start at [`IngressService::respond`].
//!
//! Large futures are in boxes. Otherwise each caller would copy them, also for requests that are refused or do
//! something else.

mod streams;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use abide_access::{Action, Denied, Handler, PortKind, Sender, Target};
use abide_listener::{BodyMemory, ByteBudget, ClientInfo, Parties, RequestBody, read_body};
use abide_partition_client::api::{AttachOutcome, Finished, HeldMemory, NewInvocation, Outcome, RouteError};
use abide_partition_client::instance_directory::InstanceDirectory;
use abide_partition_client::{PartitionClient, Refusal};
use abide_schema::Schema;
use abide_service_protocol::{Failure, invocation_code};
use abide_streams::Streams;
use abide_types::{AwakeableId, Feature, InvocationId, InvocationTarget, Timestamp, with_mark};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Request, Version, header};
use metrics::Gauge;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

pub(crate) use self::streams::Port;
use crate::admission::{Admission, Kind, Permit, parties_of, parties_of_id, parties_of_target};
use crate::error::{Attempted, IngressError};
use crate::grants::Grants;
use crate::ingress_rates::IngressRates;
use crate::metrics::{Metrics, RequestOutcome, Series};
use crate::options::IngressOptions;
use crate::overloads::Overloads;
use crate::partition_rotation::PartitionRotation;
use crate::path::{self, Mode, NamedHandler, ReadMode};
use crate::plan::{self, Arrival, Callee, Operation};
use crate::registry::{self, Registry};
use crate::response::{self, Response};
use crate::status::NodeStatus;
use crate::trace;

/// The state that all requests share.
pub(crate) struct IngressService {
    pub(crate) options: IngressOptions,
    pub(crate) metrics: Metrics,
    partitions: PartitionClient,
    rotation: PartitionRotation,
    ingress_rates: Arc<IngressRates>,
    instances: InstanceDirectory,
    streams: Streams,
    schema: watch::Receiver<Arc<Schema>>,
    status: Arc<dyn NodeStatus>,
    /// One permit per concurrent request; `None` means no limit.
    permits: Option<Semaphore>,
    admission: Admission,
    overloads: Overloads,
    pub(crate) budget: ByteBudget,
}

/// Counts a request as in progress until dropped.
struct InFlightGuard<'a> {
    gauge: &'a Gauge,
    _permit: Option<SemaphorePermit<'a>>,
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.gauge.decrement(1.0);
    }
}

/// A request that was not rejected by the ingress.
struct HandledRequest {
    response: Response,
    outcome: RequestOutcome,
}

impl HandledRequest {
    fn completed(response: Response) -> Self {
        Self { response, outcome: RequestOutcome::Completed }
    }
}

impl IngressService {
    pub(crate) fn new(
        options: IngressOptions,
        partitions: PartitionClient,
        schema: watch::Receiver<Arc<Schema>>,
        status: Arc<dyn NodeStatus>,
        budget: ByteBudget,
    ) -> Self {
        let permits = options.concurrent_requests_max.map(|max| Semaphore::new(max.get().min(Semaphore::MAX_PERMITS)));
        let width = options.turn_width;
        Self {
            rotation: PartitionRotation::new(partitions.leaders(), partitions.partition_count(), width),
            ingress_rates: IngressRates::new(partitions.fabric()),
            streams: Streams::new(partitions.clone(), Arc::clone(options.secret_headers.cipher()), budget.clone()),
            admission: Admission::new(options.connections.connections.clone(), options.waiting_streams_max),
            overloads: Overloads::default(),
            options,
            metrics: Metrics::new(),
            instances: InstanceDirectory::new(partitions.clone()),
            partitions,
            schema,
            status,
            permits,
            budget,
        }
    }

    /// Handles one request and returns its response.
    pub(crate) async fn respond(&self, request: Request<RequestBody>, client: &ClientInfo) -> Response {
        let (mut parts, body) = request.into_parts();
        if announced_length(&parts).is_some_and(|length| length > self.options.request_bytes_max as u64) {
            return response::content_length_exceeded();
        }
        let start = Instant::now();
        let mut series = self.metrics.unknown.clone();
        let result = match self.check_arrival(&parts, client) {
            Err(refused) => Err(refused),
            Ok(()) => match (self.authorize(&mut parts, client).await, self.admit(&parts)) {
                (Err(denied), _) => Err(IngressError::Denied(denied)),
                (Ok(sender), Some(_in_flight)) => self.resolve(&parts, body, &sender, &mut series).await,
                (Ok(_), None) => Err(IngressError::TooManyRequests),
            },
        };
        let (response, outcome) = match result {
            Ok(HandledRequest { response, outcome }) => (response, outcome),
            Err(error) => (rejection(&parts, &error), RequestOutcome::of_error(&error)),
        };
        series.record(outcome, start);
        response
    }

    /// The response to a request that a page of another website has caused. The page cannot read it.
    pub(crate) fn refuse_page(&self, error: &IngressError) -> Response {
        tracing::debug!(%error, "request of a web page rejected");
        self.metrics.unknown.record(RequestOutcome::of_error(error), Instant::now());
        response::error(error)
    }

    /// Rejects a request that arrives too early after others, or at a node that must not serve any.
    fn check_arrival(&self, parts: &Parts, client: &ClientInfo) -> Result<(), IngressError> {
        if !is_health_check(parts.uri.path()) {
            let admitted = self.options.rate.admit(client.address.map(|address| address.ip()));
            admitted.map_err(|retry_after| IngressError::RateLimited { retry_after })?;
        }
        if self.options.is_in_second_cluster.load(Ordering::Relaxed) {
            Err(IngressError::SecondCluster)
        } else {
            Ok(())
        }
    }

    /// Finds out who sends a request, as far as the decision about `action` depends on that.
    pub(crate) async fn sender(&self, request: &Parts, client: &ClientInfo, action: Action) -> Sender {
        let access = &self.options.access;
        if access.needs_no_check(action, &request.headers) {
            return Sender::unchecked();
        }
        let trusted_as = client.trusted_as();
        Box::pin(access.identify(request, PortKind::Ingress, client.address, trusted_as)).await
    }

    /// Checks whether the sender may use any service, and removes its token: handlers must not be able to use it.
    async fn authorize(&self, parts: &mut Parts, client: &ClientInfo) -> Result<Sender, Denied> {
        let (action, target) = match parts.uri.path() {
            path if path::trimmed(path) == path::CLUSTER_STATS => (Action::Monitor, Target::Cluster),
            path => (registry::action(path), Target::Anything),
        };
        let sender = self.sender(parts, client, action).await;
        // Load balancers check the health of a node before they have credentials.
        if !is_health_check(parts.uri.path()) {
            self.options.access.allow(&sender, action, &target)?;
            sender.remove_token(&mut parts.headers);
        }
        Ok(sender)
    }

    fn grants<'a>(&'a self, sender: &'a Sender) -> Grants<'a> {
        let access = &self.options.access;
        Grants { access, sender }
    }

    /// Checks the grants of a limited sender before an invocation is read: for the handler that the request names, or
    /// else for that of the invocation. Returns the scope that it has checked.
    async fn allow_selecting(
        &self,
        sender: &Sender,
        id: InvocationId,
        named: Option<NamedHandler>,
    ) -> Result<Option<String>, IngressError> {
        let grants = self.grants(sender);
        let scope = named.as_ref().and_then(|invocation| invocation.scope.clone());
        match named {
            _ if !grants.is_limited() => Ok(None),
            Some(named) => grants.allow_handler(named, &self.schema()).map(|()| scope),
            None => Box::pin(grants.allow_invocation(id, &self.partitions)).await,
        }
    }

    /// Checks whether the sender may read the result of an invocation: if it may call the handler.
    fn allow_reading(
        &self,
        sender: &Sender,
        target: &InvocationTarget,
        scope: Option<&str>,
    ) -> Result<(), IngressError> {
        self.grants(sender).allow(&Target::Handler(Handler::of_invocation(target, scope)))
    }

    /// Admits a request unless the limit of concurrent requests is reached.
    fn admit(&self, parts: &Parts) -> Option<InFlightGuard<'_>> {
        let permit = match &self.permits {
            Some(permits) if !is_health_check(parts.uri.path()) => Some(permits.try_acquire().ok()?),
            _ => None,
        };
        let gauge = &self.metrics.in_progress;
        gauge.increment(1.0);
        Some(InFlightGuard { gauge, _permit: permit })
    }

    fn schema(&self) -> Arc<Schema> {
        self.schema.borrow().clone()
    }

    /// Executes a request. Before it rejects an unknown service or handler, it refreshes the schema, because another
    /// node may just have registered the service. Names are resolved before the body is read, so the second try has all
    /// of it.
    async fn resolve(
        &self,
        parts: &Parts,
        mut body: RequestBody,
        sender: &Sender,
        series: &mut Arc<Series>,
    ) -> Result<HandledRequest, IngressError> {
        let mut executed = self.execute(parts, &mut body, sender, series).await;
        if let Err(IngressError::Resolve(_)) = executed {
            self.status.refresh_schema().await;
            executed = Box::pin(self.execute(parts, &mut body, sender, series)).await;
        }
        if executed.as_ref().is_err_and(IngressError::is_lack_of_room) {
            self.admission.note_refusal();
        }
        executed
    }

    /// Returns the permit for a request that creates no invocation, or does not wait for it.
    fn permit(&self, parts: &Parts, kind: Kind, parties: impl Fn(Kind) -> Parties) -> Result<Permit, IngressError> {
        let permit = self.admission.enter(parts, kind, parties);
        permit.ok_or(IngressError::TooManyConnections)
    }

    /// Returns the permit for an attachment. Its id does not show its handler, so that is looked up if it matters.
    async fn permit_to_attach(&self, parts: &Parts, id: InvocationId) -> Result<Permit, IngressError> {
        let mut found = None;
        if self.admission.is_counting() {
            let _share = self.admission.enter_lookup(parts).ok_or(IngressError::TooManyConnections)?;
            found = self.partitions.get(id).await.ok().flatten();
        }
        let schema = self.schema();
        let known = found.and_then(|invocation| {
            Some((schema.resolve_retained(&invocation.target.service, &invocation.target.handler).ok()?, invocation))
        });
        self.permit(parts, Kind::Attach, |kind| match &known {
            Some((handler, invocation)) => {
                parties_of_target(handler, invocation.scope.as_deref(), invocation.target.key.as_deref(), kind)
            }
            None => parties_of_id(id, kind),
        })
    }

    /// Returns the permit for a call or send.
    async fn permit_for(&self, parts: &Parts, callee: &Callee<'_>) -> Result<Permit, IngressError> {
        let parties = |kind| parties_of(callee, kind);
        if callee.mode == Mode::Send {
            return self.permit(parts, Kind::Brief, parties);
        }
        if let Some(permit) = self.admission.enter(parts, Kind::Call, parties) {
            return Ok(permit);
        }
        // The client of an accepted call must not hear that it was refused.
        if let Some(id) = callee.chosen_id(self.partitions.service_keys()) {
            let permit = self.permit(parts, Kind::Attach, parties)?;
            let found = Box::pin(self.partitions.get(id)).await;
            if found.map_err(routing(Attempted::Invoke))?.is_some() {
                return Ok(permit);
            }
        }
        Err(self.refuse(Refusal::Room))
    }

    fn refuse(&self, refusal: Refusal) -> IngressError {
        self.metrics.refused[refusal as usize].increment(1);
        IngressError::Overloaded(refusal)
    }

    async fn execute(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        sender: &Sender,
        series: &mut Arc<Series>,
    ) -> Result<HandledRequest, IngressError> {
        if let Some(route) = registry::route(parts.uri.path()) {
            let response = Box::pin(self.serve_registry(parts, body, sender, route?)).await?;
            return Ok(HandledRequest::completed(response));
        }
        let schema = self.schema();
        let grants = self.grants(sender);
        grants.allow_path(parts.uri.path())?;
        let keys = self.partitions.service_keys();
        let named = |error| path::name_admin_port(parts.uri.path(), error, self.options.admin_port);
        match plan::operation(parts, &schema, keys).map_err(named)? {
            Operation::Invoke(callee) => {
                grants.allow(&Target::Handler(callee.target()))?;
                *series = self.metrics.of(&callee.handler.service, callee.mode);
                let mode = callee.mode;
                let _permit = self.permit_for(parts, &callee).await?;
                let (body, memory) = self.read(body, || parties_of(&callee, Kind::Brief)).await?;
                let passed = self.overloads.enter(&callee);
                let passed = passed.map_err(|refusal| self.refuse(refusal))?;
                let invoking = {
                    let invocation = self.new_invocation(callee, parts, body, sender)?;
                    Box::pin(self.invoke(mode, invocation, memory))
                };
                // Do not keep an old schema in memory during a call, which can take days.
                drop(schema);
                series.admitted.increment(1);
                let handled = invoking.await;
                passed.end(handled.as_ref().map(drop).map_err(IngressError::refusal));
                handled
            }
            Operation::Get { read_mode, id, named } => {
                drop(schema);
                Box::pin(self.get(parts, sender, read_mode, id, named)).await
            }
            Operation::GetByBody(read_mode) => {
                drop(schema);
                let (body, _memory) = self.read_other(parts, body).await?;
                let (id, named) = plan::invocation_in_body(&body, keys)?;
                Box::pin(self.get(parts, sender, read_mode, id, named)).await
            }
            Operation::LookUp => {
                let (body, _memory) = self.read_other(parts, body).await?;
                let (id, _) = plan::invocation_in_body(&body, keys)?;
                Ok(HandledRequest::completed(response::lookup_result(&id)))
            }
            Operation::Awakeable { id, resolve } => {
                drop(schema);
                let parties = |kind| match id {
                    Some(id) => parties_of_id(id.invocation, kind),
                    None => Parties::only(kind),
                };
                let _permit = self.permit(parts, Kind::Brief, parties)?;
                let (body, _memory) = self.read(body, || parties(Kind::Brief)).await?;
                Box::pin(self.complete(sender, id, resolve, body)).await
            }
            Operation::Health => {
                let services = schema.services().map(|service| service.name.as_str());
                let services = services.filter(|service| grants.shows_service(service));
                Ok(HandledRequest::completed(response::health(services)))
            }
            Operation::NodeHealth => Ok(self.node_health()),
            Operation::ClusterStats => {
                drop(schema);
                self.cluster_stats().await
            }
        }
    }

    fn node_health(&self) -> HandledRequest {
        HandledRequest::completed(response::node_health(self.status.unready_reason()))
    }

    async fn cluster_stats(&self) -> Result<HandledRequest, IngressError> {
        let stats = self.status.cluster_stats().await;
        let stats = stats.map_err(IngressError::NoStats)?;
        Ok(HandledRequest::completed(response::cluster_stats(&stats)))
    }

    fn new_invocation(
        &self,
        callee: Callee<'_>,
        parts: &Parts,
        body: Bytes,
        sender: &Sender,
    ) -> Result<NewInvocation, IngressError> {
        let keys = self.partitions.service_keys();
        let mut arrival = arrival();
        if callee.has_any_partition() {
            let service = &callee.handler.service;
            let choose =
                |nodes: &[_]| self.ingress_rates.choose(nodes, self.partitions.fabric(), &*self.options.used_slots);
            arrival.unique = self.rotation.steer(service, arrival, choose);
        }
        let mut invocation = plan::new_invocation(callee, parts, body, arrival, keys)?;
        invocation.client = sender.client().map(str::to_owned);
        self.options.secret_headers.encrypt(&mut invocation.headers);
        if self.options.tracer.is_on() {
            trace::accepted(&self.options.tracer, parts, &mut invocation);
        }
        Ok(invocation)
    }

    async fn serve_registry(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        sender: &Sender,
        route: registry::Route,
    ) -> Result<Response, IngressError> {
        let registry = Registry {
            partitions: &self.partitions,
            instances: &self.instances,
            access: &self.options.access,
            sender,
            lease: Feature::InstanceLeases.is_in(self.status.state_machine()).then_some(self.options.instance_lease),
        };
        if let registry::Route::Subscription { service } = route {
            return registry.subscribe(parts, service);
        }
        let (body, _memory) = self.read_other(parts, body).await?;
        registry.serve(&parts.method, route, &body).await
    }

    /// Reads the body of a request that names no invocation in its head. All of these are one party.
    async fn read_other(&self, parts: &Parts, body: &mut RequestBody) -> Result<(Bytes, BodyMemory), IngressError> {
        // It is parsed, which can take forty times its size.
        const OTHER_BYTES_MAX: usize = 1 << 20;
        let _permit = self.permit(parts, Kind::Brief, |_| Parties::only("other"))?;
        let bytes_max = OTHER_BYTES_MAX.min(self.options.request_bytes_max);
        Ok(read_body(body, bytes_max, &self.budget, || Parties::only("other")).await?)
    }

    async fn read(
        &self,
        body: &mut RequestBody,
        parties: impl Fn() -> Parties,
    ) -> Result<(Bytes, BodyMemory), IngressError> {
        let bytes_max = self.options.request_bytes_max;
        let read = read_body(body, bytes_max, &self.budget, parties).await;
        read.map_err(IngressError::from)
    }

    async fn invoke(
        &self,
        mode: Mode,
        invocation: NewInvocation,
        memory: BodyMemory,
    ) -> Result<HandledRequest, IngressError> {
        let id = invocation.id;
        let finished = match mode {
            Mode::Send => return self.send(invocation).await,
            Mode::Call if memory.is_empty() => self.partitions.call(invocation).await,
            // Calls can take days, and other requests need the memory.
            Mode::Call => Box::pin(self.partitions.call_and_free(invocation, memory)).await,
        };
        self.finished(id, finished.map_err(routing(Attempted::Invoke))?).await
    }

    async fn finished(&self, id: InvocationId, finished: Finished) -> Result<HandledRequest, IngressError> {
        let outcome = match &finished.outcome {
            Outcome::Value(_) => RequestOutcome::Completed,
            Outcome::Failure(_) => RequestOutcome::InvocationError,
        };
        let mut successor = None;
        // Only a retained failure can have been restarted. A client that saw just the failure would order again.
        if matches!(finished.outcome, Outcome::Failure(_)) && finished.expires_at.is_some() {
            let found = Box::pin(self.partitions.get(id)).await;
            successor = found.map_err(routing(Attempted::Read))?.and_then(|info| info.restarted_as);
        }
        let response = response::finished(&id, finished, successor, &self.schema());
        Ok(HandledRequest { response, outcome })
    }

    async fn send(&self, invocation: NewInvocation) -> Result<HandledRequest, IngressError> {
        let id = invocation.id;
        let execute_at = invocation.execute_at;
        let accepted = self.partitions.send(invocation).await;
        let accepted = accepted.map_err(routing(Attempted::Invoke))?;
        Ok(HandledRequest::completed(response::accepted(&id, accepted, execute_at)))
    }

    async fn get(
        &self,
        parts: &Parts,
        sender: &Sender,
        read_mode: ReadMode,
        id: InvocationId,
        named: Option<NamedHandler>,
    ) -> Result<HandledRequest, IngressError> {
        let scope = self.allow_selecting(sender, id, named).await?;
        let _permit = match read_mode {
            ReadMode::Attach => self.permit_to_attach(parts, id).await?,
            _ => self.permit(parts, Kind::Brief, |kind| parties_of_id(id, kind))?,
        };
        let attached = match read_mode {
            ReadMode::Attach => self.partitions.attach(id).await,
            ReadMode::Output => self.partitions.output(id).await,
            ReadMode::Status => return self.invocation_status(sender, id, scope.as_deref()).await,
        };
        let attached = match attached.map_err(routing(Attempted::Read))? {
            // Clients can compute the ids of invocations with a key.
            AttachOutcome::Finished(finished) if self.schema().is_private(&finished.target) => AttachOutcome::NotFound,
            AttachOutcome::Finished(finished) => {
                self.allow_reading(sender, &finished.target, scope.as_deref())?;
                AttachOutcome::Finished(finished)
            }
            attached => attached,
        };
        match (attached, read_mode) {
            (AttachOutcome::Finished(finished), _) => self.finished(id, finished).await,
            (AttachOutcome::NotReady, _) => Err(IngressError::NotReady),
            (AttachOutcome::NotFound, ReadMode::Attach) => Ok(HandledRequest {
                response: response::attach_not_found(&id),
                outcome: RequestOutcome::InvocationError,
            }),
            (AttachOutcome::NotFound, _) => Err(IngressError::InvocationNotFound),
        }
    }

    async fn invocation_status(
        &self,
        sender: &Sender,
        id: InvocationId,
        scope: Option<&str>,
    ) -> Result<HandledRequest, IngressError> {
        let found = self.partitions.get(id).await;
        let found = found.map_err(routing(Attempted::Read))?;
        let info = found.filter(|info| !self.schema().is_private(&info.target));
        let mut info = info.ok_or(IngressError::InvocationNotFound)?;
        self.allow_reading(sender, &info.target, scope)?;
        let mut memory = HeldMemory::default();
        if let Some(Outcome::Failure(failure)) = &mut info.outcome {
            let whole = self.partitions.whole_failure(id).await;
            let whole = whole.map_err(routing(Attempted::Read))?;
            (*failure, memory) = whole.ok_or(IngressError::InvocationNotFound)?;
        }
        let status = response::invocation_status(&info);
        Ok(HandledRequest::completed(response::holding(status, memory)))
    }

    async fn complete(
        &self,
        sender: &Sender,
        id: Option<AwakeableId>,
        resolve: bool,
        body: Bytes,
    ) -> Result<HandledRequest, IngressError> {
        let Some(id) = id else {
            return Ok(HandledRequest::completed(response::completed()));
        };
        self.allow_selecting(sender, id.invocation, None).await?;
        let outcome = if resolve {
            Outcome::Value(body)
        } else {
            let reason = String::from_utf8_lossy(&body);
            Outcome::Failure(Failure::new(invocation_code::INTERNAL, reason))
        };
        let done = self.partitions.complete_awakeable(id, outcome).await;
        done.map_err(routing(Attempted::Awakeable))?;
        Ok(HandledRequest::completed(response::completed()))
    }
}

fn rejection(parts: &Parts, error: &IngressError) -> Response {
    tracing::debug!(path = parts.uri.path(), %error, "request rejected");
    let mut response = response::error(error);
    if error.is_lack_of_room() && parts.version < Version::HTTP_2 {
        // An idle connection would take the place of another client's.
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    response
}

fn routing(attempted: Attempted) -> impl Fn(RouteError) -> IngressError {
    move |cause| match cause {
        RouteError::Refused(refusal) => IngressError::Overloaded(refusal),
        cause => IngressError::Routing { attempted, cause },
    }
}

pub(crate) fn is_health_check(path: &str) -> bool {
    matches!(path, "/health" | "/restate/health")
}

fn announced_length(parts: &Parts) -> Option<u64> {
    let length = parts.headers.get(header::CONTENT_LENGTH)?;
    length.to_str().ok()?.parse().ok()
}

/// The current time and a new marked ULID.
fn arrival() -> Arrival {
    const RANDOM_BITS: u32 = 80;
    let at = Timestamp::from_system(abide_clock::time_of_day());
    let random = rand::random::<u128>() & ((1 << RANDOM_BITS) - 1);
    let ulid = u128::from(at.0) << RANDOM_BITS | random;
    Arrival { at, unique: with_mark(ulid) }
}

#[cfg(test)]
mod tests {
    use abide_types::{generated_key, parse_generated_key};

    use super::*;

    #[test]
    fn generated_keys_are_marked() {
        let unique = arrival().unique;
        assert_eq!(parse_generated_key(generated_key(unique, &mut [0; 26])), Some(unique));
    }
}
