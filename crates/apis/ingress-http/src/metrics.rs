//! Metrics of the ingress. Handles are created once per service, because a lookup by label is slow.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Instant;

use abide_partition_client::Refusal;
use metrics::{Counter, Gauge, Histogram};

use crate::error::IngressError;
use crate::path::Mode;

const REQUESTS: &str = "restate_ingress_requests_total";
const DURATION: &str = "restate_ingress_request_duration_seconds";
const CONNECTIONS_CREATED: &str = "restate_ingress_http_connection_created_total";
const CONNECTIONS_DROPPED: &str = "restate_ingress_http_connection_dropped_total";

/// The label of requests that were rejected before their service was known.
const UNKNOWN: &str = "unknown";

/// A series stays until the node restarts, even if its service is deleted. Services beyond this number share the label
/// [`OTHER`].
const SERVICES_MAX: usize = 1000;
const OTHER: &str = "(other)";

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestOutcome {
    Completed,
    InvocationError,
    RequestError,
    IngressError,
    RateLimited,
}

impl RequestOutcome {
    pub(crate) fn of_error(error: &IngressError) -> Self {
        match error {
            error if error.status() == http::StatusCode::TOO_MANY_REQUESTS => Self::RateLimited,
            error if error.status().is_server_error() => Self::IngressError,
            _ => Self::RequestError,
        }
    }
}

/// The metrics of calls or sends of one service.
pub(crate) struct Series {
    pub(crate) admitted: Counter,
    completed: Counter,
    invocation_error: Counter,
    request_error: Counter,
    ingress_error: Counter,
    rate_limited: Counter,
    duration: Histogram,
}

impl Series {
    fn new(service: &str, rpc_type: &'static str) -> Self {
        let counter = |status: &'static str| metrics::counter!(REQUESTS, "status" => status, "rpc_service" => service.to_owned(), "rpc_type" => rpc_type);
        Self {
            admitted: counter("admitted"),
            completed: counter("completed"),
            invocation_error: counter("invocation_error"),
            request_error: counter("request_error"),
            ingress_error: counter("ingress_error"),
            rate_limited: counter("rate-limited"),
            duration: metrics::histogram!(DURATION, "rpc_service" => service.to_owned(), "rpc_type" => rpc_type),
        }
    }

    pub(crate) fn record(&self, outcome: RequestOutcome, since: Instant) {
        let counter = match outcome {
            RequestOutcome::Completed => &self.completed,
            RequestOutcome::InvocationError => &self.invocation_error,
            RequestOutcome::RequestError => &self.request_error,
            RequestOutcome::IngressError => &self.ingress_error,
            RequestOutcome::RateLimited => &self.rate_limited,
        };
        counter.increment(1);
        self.duration.record(since.elapsed());
    }
}

struct ServiceSeries {
    call: Arc<Series>,
    send: Arc<Series>,
    /// Most services have no streams.
    streams: OnceLock<Arc<Series>>,
}

/// All metrics of the ingress. Only registered services get their own series, so that clients
/// cannot create any number of them.
pub(crate) struct Metrics {
    services: RwLock<HashMap<String, ServiceSeries>>,
    pub(crate) unknown: Arc<Series>,
    pub(crate) in_progress: Gauge,
    /// The calls that the ingress has refused without a leader, by their reason.
    pub(crate) refused: [Counter; Refusal::ALL.len()],
    pub(crate) connections_created: Counter,
    pub(crate) connections_dropped: Counter,
    pub(crate) connections_broken: Counter,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Self {
            services: RwLock::default(),
            unknown: Arc::new(Series::new(UNKNOWN, UNKNOWN)),
            in_progress: metrics::gauge!("abide_ingress_requests_in_progress"),
            refused: Refusal::ALL
                .map(|refusal| metrics::counter!("abide_calls_refused_total", "reason" => refusal.name())),
            connections_created: metrics::counter!(CONNECTIONS_CREATED, "status" => "success"),
            connections_dropped: metrics::counter!(CONNECTIONS_DROPPED, "status" => "success"),
            connections_broken: metrics::counter!(CONNECTIONS_DROPPED, "status" => "incomplete"),
        }
    }

    pub(crate) fn of(&self, service: &str, mode: Mode) -> Arc<Series> {
        self.choose(service, |_, series| match mode {
            Mode::Call => series.call.clone(),
            Mode::Send => series.send.clone(),
        })
    }

    pub(crate) fn of_streams(&self, service: &str) -> Arc<Series> {
        self.choose(service, |label, series| {
            series.streams.get_or_init(|| Arc::new(Series::new(label, "stream"))).clone()
        })
    }

    fn choose(&self, service: &str, choose: impl Fn(&str, &ServiceSeries) -> Arc<Series>) -> Arc<Series> {
        let known = self.services.read().unwrap_or_else(PoisonError::into_inner);
        if let Some((label, series)) = known.get_key_value(service).or_else(|| known.get_key_value(OTHER)) {
            return choose(label, series);
        }
        let service = if known.len() < SERVICES_MAX { service } else { OTHER };
        drop(known);
        let mut services = self.services.write().unwrap_or_else(PoisonError::into_inner);
        let series = services.entry(service.to_owned()).or_insert_with(|| ServiceSeries {
            call: Arc::new(Series::new(service, "call")),
            send: Arc::new(Series::new(service, "send")),
            streams: OnceLock::new(),
        });
        choose(service, series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_beyond_the_limit_share_their_series() {
        let metrics = Metrics::new();
        let of = |number: usize| metrics.of(&number.to_string(), Mode::Call);
        let all = Vec::from_iter((0..2 * SERVICES_MAX).map(of));
        assert!(Arc::ptr_eq(&of(0), &all[0]));
        assert!(!Arc::ptr_eq(&all[SERVICES_MAX - 1], &all[SERVICES_MAX]));
        assert!(Arc::ptr_eq(&all[SERVICES_MAX], &of(usize::MAX)));
    }
}
