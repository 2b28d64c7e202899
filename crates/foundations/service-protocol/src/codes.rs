//! Documented error codes, and the codes that failures carry.

macro_rules! error_codes {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A documented error code, shown in logs, in the status of invocations, and in errors of
        /// the admin API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum ErrorCode {
            $($(#[$doc])* $name,)*
        }

        impl ErrorCode {
            /// The code as text, such as `RT0010`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

error_codes! {
    /// The abort timeout fired.
    Rt0001 = "RT0001",
    /// A message exceeds the size limit.
    Rt0003 = "RT0003",
    /// The handler failed and may be retried.
    Rt0007 = "RT0007",
    /// The endpoint could not be reached, or the connection broke.
    Rt0010 = "RT0010",
    /// No deployment offers the service, or the pinned deployment was removed.
    Rt0011 = "RT0011",
    /// The endpoint violated the protocol.
    Rt0012 = "RT0012",
    /// The endpoint and the engine have no protocol version in common.
    Rt0013 = "RT0013",
    /// The pinned protocol version is no longer supported.
    Rt0014 = "RT0014",
    /// The endpoint rejected the negotiated version.
    Rt0015 = "RT0015",
    /// The replay does not match the journal.
    Rt0016 = "RT0016",
    /// A precondition of a command does not hold.
    Rt0017 = "RT0017",
    /// The callee's service or handler is not registered.
    Rt0018 = "RT0018",
    /// The endpoint reported that the journal is too large.
    Rt0019 = "RT0019",
    /// The deployment of the service uses a protocol version that is no longer supported.
    Rt0020 = "RT0020",
    /// The inactivity timeout is ignored in request-response mode.
    Rt0021 = "RT0021",
    /// The journal retention was clamped.
    Rt0022 = "RT0022",
    /// The endpoint limits the request rate.
    Rt0023 = "RT0023",
    /// A scope or limit key is invalid or not allowed here.
    Rt0024 = "RT0024",
    /// The await tree is nested too deeply.
    Rt0025 = "RT0025",
    /// Secret headers of the invocation were lost in a restore.
    Rt0026 = "RT0026",
    /// The endpoint could not be reached at discovery, or returned an error status.
    Meta0003 = "META0003",
    /// The service's name is reserved.
    Meta0005 = "META0005",
    /// The service's type changed.
    Meta0006 = "META0006",
    /// The source or sink of a subscription is invalid.
    Meta0009 = "META0009",
    /// The endpoint and the engine have no protocol version in common.
    Meta0012 = "META0012",
    /// The discovery response is invalid.
    Meta0013 = "META0013",
    /// The endpoint probably supports only HTTP/1.1.
    Meta0014 = "META0014",
    /// The deployment cannot be replaced in place.
    Meta0016 = "META0016",
}

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Codes of failures and errors in addition to the HTTP status codes.
pub mod invocation_code {
    /// Unknown.
    pub const NOT_FOUND: u16 = 404;
    /// The protocol version was rejected.
    pub const UNSUPPORTED_MEDIA_TYPE: u16 = 415;
    /// The output is not available yet.
    pub const NOT_READY: u16 = 470;
    /// Any other error.
    pub const INTERNAL: u16 = 500;
    /// The replay does not match the journal.
    pub const JOURNAL_MISMATCH: u16 = 570;
    /// A message was unexpected.
    pub const PROTOCOL_VIOLATION: u16 = 571;
}
