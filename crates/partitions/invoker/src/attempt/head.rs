//! Checks the head of a response and maps error statuses to failures.

use std::time::{Duration, SystemTime};

use abide_service_protocol::{ErrorCode, ProtocolVersion, invocation_code};
use http::{HeaderMap, StatusCode, header};

use crate::failure::AttemptError;

/// Bounds of the delay of a `retry-after` header.
const RETRY_AFTER_MIN: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Checks that the response is a stream of the expected protocol version.
pub(crate) fn check(
    status: StatusCode,
    headers: &HeaderMap,
    version: ProtocolVersion,
    now: SystemTime,
) -> Result<(), AttemptError> {
    match status.as_u16() {
        502 | 504 => {
            Err(AttemptError::coded(ErrorCode::Rt0010, format!("service unavailable: the endpoint answered {status}")))
        }
        429 | 503 => {
            let error =
                AttemptError::coded(ErrorCode::Rt0023, format!("the endpoint limits the rate: it answered {status}"))
                    .not_started();
            Err(match retry_after(headers, now) {
                Some(delay) => error.after(delay),
                None => error,
            })
        }
        415 => Err(AttemptError::coded(
            ErrorCode::Rt0015,
            format!("the endpoint does not support service protocol {version}: it answered {status}"),
        )
        .with_invocation_code(invocation_code::UNSUPPORTED_MEDIA_TYPE)
        .not_counted()),
        413 => Err(AttemptError::coded(
            ErrorCode::Rt0019,
            format!("the journal is too large for the endpoint: it answered {status}"),
        )),
        _ if !status.is_success() => Err(AttemptError::protocol(format!("unexpected http status code: {status}"))),
        _ => check_content_type(headers, version),
    }
}

/// Whether a status says that a proxy cannot reach the endpoint.
pub(crate) fn is_unavailable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 502..=504)
}

/// Whether a status says that a proxy has waited too long.
pub(crate) fn is_timeout(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 504)
}

/// Whether a status rejects only this request, and says nothing about the health of the instance that sent it.
pub(crate) fn blames_request(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 413 | 414 | 431)
}

fn check_content_type(headers: &HeaderMap, version: ProtocolVersion) -> Result<(), AttemptError> {
    let expected = version.content_type();
    match headers.get(header::CONTENT_TYPE) {
        Some(found) if found == expected => Ok(()),
        found => Err(AttemptError::protocol(format!(
            "unexpected content type '{}', expected '{expected}'",
            found.map_or_else(|| "none".into(), |found| String::from_utf8_lossy(found.as_bytes())),
        ))),
    }
}

/// The delay of a `retry-after` header: seconds, or a date in the future.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok()?,
    };
    Some(delay.clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn check_text(status: u16, headers: &[(&'static str, &str)]) -> String {
        let headers = headers
            .iter()
            .map(|(name, value)| (http::HeaderName::from_static(name), value.parse::<http::HeaderValue>().unwrap()))
            .collect();
        let status = StatusCode::from_u16(status).unwrap();
        match check(status, &headers, ProtocolVersion::V6, SystemTime::UNIX_EPOCH) {
            Ok(()) => "ok".into(),
            Err(error) => format!(
                "{} {} {:?}{}",
                error.code.unwrap(),
                error.failure.code,
                error.retry,
                if error.bumps_retry_count { "" } else { " not counted" }
            ),
        }
    }

    #[test]
    fn statuses_are_mapped_to_failures() {
        let v6 = ("content-type", "application/vnd.restate.invocation.v6");
        for (status, headers, expected) in [
            (200, &[v6][..], "ok"),
            (200, &[], "RT0012 500 Policy"),
            (200, &[("content-type", "application/vnd.restate.invocation.v7")], "RT0012 500 Policy"),
            (204, &[], "RT0012 500 Policy"),
            (502, &[], "RT0010 500 Policy"),
            (504, &[], "RT0010 500 Policy"),
            (429, &[], "RT0023 500 NotStarted not counted"),
            (503, &[("retry-after", "0")], "RT0023 500 After(1s) not counted"),
            (503, &[("retry-after", "18446744073709551615")], "RT0023 500 After(86400s) not counted"),
            (503, &[("retry-after", "2")], "RT0023 500 After(2s) not counted"),
            (429, &[("retry-after", "Thu, 01 Jan 1970 00:00:07 GMT")], "RT0023 500 After(7s) not counted"),
            (429, &[("retry-after", "Thu, 01 Jan 1960 00:00:07 GMT")], "RT0023 500 NotStarted not counted"),
            (429, &[("retry-after", "soon")], "RT0023 500 NotStarted not counted"),
            (415, &[], "RT0015 415 Policy not counted"),
            (413, &[], "RT0019 500 Policy"),
            (404, &[], "RT0012 500 Policy"),
            (401, &[v6], "RT0012 500 Policy"),
            (301, &[], "RT0012 500 Policy"),
        ] {
            assert_eq!(check_text(status, headers), expected, "{status} {headers:?}");
        }
    }
}
