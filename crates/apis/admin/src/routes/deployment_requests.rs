//! The fields of a registration or an update that change a deployment's [`RequestSettings`].
//! Start at [`RequestChanges`].

use std::ops::RangeInclusive;
use std::time::Duration;

use abide_schema::{Deployment, RequestSettings, Streaming};

use crate::error::AdminError;

/// The valid limits on the duration of a request.
const LIMITS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(365 * 24);

/// The wanted changes. `None` keeps a setting.
#[derive(Default, PartialEq)]
pub(super) struct RequestChanges {
    pub(super) stream: Option<bool>,
    pub(super) stream_http_11: Option<bool>,
    /// Zero restores the default.
    pub(super) limit: Option<Duration>,
}

impl RequestChanges {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Fails if the changes are invalid.
    pub(super) fn check(&self) -> Result<(), AdminError> {
        if self.stream == Some(false) && self.stream_http_11 == Some(true) {
            let reason = "it cannot be true while `stream` is false".to_owned();
            return Err(AdminError::Field { field: "stream_http_11", reason });
        }
        let wanted = self.applied_to(None);
        if wanted.limit.is_some_and(|limit| !LIMITS.contains(&limit)) {
            let reason = "use a duration from 1s to 365d, or 0s for the default".to_owned();
            return Err(AdminError::Field { field: "request_limit", reason });
        }
        Ok(())
    }

    /// The settings of a deployment after the changes. `known` is `None` for a new deployment.
    pub(super) fn applied_to(&self, known: Option<&Deployment>) -> RequestSettings {
        let old = known.map(|known| known.requests).unwrap_or_default();
        let streaming = match self.stream {
            Some(true) => Streaming::Always,
            Some(false) => Streaming::Never,
            None => old.streaming,
        };
        let streaming = match self.stream_http_11 {
            Some(true) => Streaming::Always,
            Some(false) if streaming == Streaming::Always => Streaming::OverHttp2,
            Some(false) | None => streaming,
        };
        let limit = self.limit.or(old.limit).filter(|limit| !limit.is_zero());
        RequestSettings { streaming, limit }
    }
}
