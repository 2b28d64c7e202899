//! How the requests of a deployment's attempts are sent. Start at [`RequestSettings`].

use std::time::Duration;

/// An operator's settings for the requests to one deployment.
///
/// They describe the proxies and the platform around the code, which an endpoint cannot declare. A registration of new
/// code at the same address therefore keeps them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestSettings {
    /// When a request stays open while the handler runs.
    pub streaming: Streaming,
    /// The time after which a request ends as soon as no step runs. `None`: the default of the transport.
    pub limit: Option<Duration>,
}

/// When an endpoint that offers bidirectional streams gets them. They hang behind a proxy that buffers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Streaming {
    /// Over HTTP/2, which includes the tunnels of runners.
    #[default]
    OverHttp2,
    /// Also over HTTP/1.1.
    Always,
    /// On no transport.
    Never,
}
