//! How long the request of an attempt stays open. Start at [`RequestLimit::new`].
//!
//! Node.js cuts a request over HTTP/1.1 that is incomplete after five minutes, but lets the response to a complete one
//! take any time. A request with a limit below five minutes therefore ends before that, even during a step. This applies
//! to each transport, because a proxy may translate HTTP/2.

use std::time::Duration;

const NODE_JS_CUTS_AFTER: Duration = Duration::from_secs(300);
const END_BEFORE_CUT: Duration = Duration::from_secs(290);
const HTTP1_DEFAULT: Duration = Duration::from_secs(270);

/// The ages at which a request ends, however active its handler is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimit {
    /// When the request begins to [wind down](crate::WindDown).
    pub wind_down_after: Duration,
    /// When it ends although a step runs.
    pub end_after: Option<Duration>,
}

impl RequestLimit {
    /// The limit for a deployment with this `setting`. Without a setting, only HTTP/1.1 has one.
    pub fn new(setting: Option<Duration>, is_http1: bool) -> Option<Self> {
        let wind_down_after = setting.or(is_http1.then_some(HTTP1_DEFAULT))?;
        let end_after = (wind_down_after < NODE_JS_CUTS_AFTER).then(|| wind_down_after.max(END_BEFORE_CUT));
        Some(Self { wind_down_after, end_after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_below_five_minutes_ends_a_request_within_that_time() {
        let seconds = |setting: Option<u64>, is_http1| {
            let limit = RequestLimit::new(setting.map(Duration::from_secs), is_http1)?;
            Some((limit.wind_down_after.as_secs(), limit.end_after.map(|after| after.as_secs())))
        };
        assert_eq!(seconds(None, false), None);
        assert_eq!(seconds(None, true), Some((270, Some(290))));
        assert_eq!(seconds(Some(10), false), Some((10, Some(290))));
        assert_eq!(seconds(Some(295), true), Some((295, Some(295))));
        assert_eq!(seconds(Some(3600), true), Some((3600, None)));
    }
}
