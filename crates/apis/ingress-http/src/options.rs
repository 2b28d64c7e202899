//! Options of the ingress.

use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use abide_access::{AccessControl, Mode};
use abide_encryption::SecretHeaders;
use abide_listener::Limits;
use abide_telemetry::Tracer;

use crate::rate::{RateLimiter, RateOptions};
use crate::websites::Websites;

/// Limits and tracing of the ingress.
#[derive(Clone)]
pub struct IngressOptions {
    /// Maximum size of a body. Larger ones are rejected with 413.
    pub request_bytes_max: usize,
    /// Maximum number of concurrent requests. More are rejected with 429. `None` means no limit.
    pub concurrent_requests_max: Option<NonZeroUsize>,
    /// Maximum rate of requests. More are rejected with 429.
    pub rate: Arc<RateLimiter>,
    /// The admin port of this node, for clients that have confused the two.
    pub admin_port: Option<u16>,
    /// Maximum number of concurrent streams per HTTP/2 connection. `None` uses the default of the
    /// library.
    pub http2_streams_max: Option<NonZeroU32>,
    /// Maximum number of calls and attachments in streams of HTTP/2.
    pub waiting_streams_max: usize,
    /// How long an instance stays listed without a heartbeat.
    pub instance_lease: Duration,
    /// The longest lifetime that a writer can request for a durable stream.
    pub stream_ttl_max: Option<Duration>,
    /// The number of partitions of each node that receive calls without a key at the same time.
    pub turn_width: NonZeroUsize,
    /// Returns the part of the node's slots for attempts that is in use, from 0 to 1.
    pub used_slots: Arc<dyn Fn() -> f64 + Send + Sync>,
    /// The pages that may use the ingress.
    pub websites: Websites,
    /// Decides whether a request needs a token.
    pub access: Arc<AccessControl>,
    /// Headers whose values are encrypted in journals.
    pub secret_headers: SecretHeaders,
    /// Deadlines and limits of connections.
    pub connections: Limits,
    /// How long to wait for requests in progress at shutdown.
    pub drain: Duration,
    /// Set while the node belongs to a second cluster, whose data will be discarded. All requests are rejected with
    /// 503.
    pub is_in_second_cluster: Arc<AtomicBool>,
    /// Receives the spans of requests.
    pub tracer: Tracer,
}

impl Default for IngressOptions {
    fn default() -> Self {
        Self {
            request_bytes_max: 32 * 1024 * 1024,
            concurrent_requests_max: None,
            rate: Arc::new(RateLimiter::new(RateOptions::default())),
            admin_port: None,
            http2_streams_max: None,
            waiting_streams_max: 65_536,
            instance_lease: Duration::from_secs(30),
            stream_ttl_max: None,
            turn_width: NonZeroUsize::MIN,
            used_slots: Arc::new(|| 0.0),
            websites: Websites::default(),
            access: Arc::new(AccessControl::new(Mode::Off)),
            secret_headers: SecretHeaders::default(),
            connections: Limits::default(),
            drain: Duration::from_secs(5),
            is_in_second_cluster: Arc::default(),
            tracer: Tracer::off(),
        }
    }
}
