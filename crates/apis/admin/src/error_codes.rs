//! The status and the headers that belong to the code of an error. Start at [`respond`].

use abide_admin_types::error::{CODE_HEADER, ErrorCode as Code};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};

/// The response for an error.
pub(crate) fn respond(code: &Code, body: impl IntoResponse) -> Response {
    let is_temporary = matches!(code, Code::Overloaded | Code::Unavailable);
    let retry_after = is_temporary.then_some([(header::RETRY_AFTER, "1")]);
    (status_of(code), [(CODE_HEADER, code.as_str())], retry_after, body).into_response()
}

/// Gives a code to the errors of the router and the parsers, which have only a status.
pub(crate) async fn add_missing_code(response: Response) -> Response {
    let code = match response.status() {
        _ if response.headers().contains_key(CODE_HEADER) => return response,
        StatusCode::NOT_FOUND => Code::UnknownRoute,
        StatusCode::METHOD_NOT_ALLOWED => Code::MethodNotAllowed,
        StatusCode::PAYLOAD_TOO_LARGE => Code::BodyTooLarge,
        StatusCode::UNSUPPORTED_MEDIA_TYPE => Code::UnsupportedMediaType,
        StatusCode::UNPROCESSABLE_ENTITY => Code::InvalidBody,
        status if status.is_client_error() => Code::MalformedRequest,
        status if status.is_server_error() => Code::Internal,
        _ => return response,
    };
    ([(CODE_HEADER, code.as_str())], response).into_response()
}

pub(crate) fn status_of(code: &Code) -> StatusCode {
    match code {
        Code::MalformedRequest
        | Code::InvalidArgument
        | Code::InvalidQuery
        | Code::InvalidSchedule
        | Code::InvalidSubscription
        | Code::InvalidService
        | Code::UnsuitableDeployment
        | Code::IncompleteSteps
        | Code::RestartRefused
        | Code::UnclearAnswer => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::MissingGrant | Code::CrossSite | Code::UnknownHost => StatusCode::FORBIDDEN,
        Code::UnknownRoute
        | Code::DeploymentNotFound
        | Code::ServiceNotFound
        | Code::HandlerNotFound
        | Code::InvocationNotFound
        | Code::PayloadNotFound
        | Code::StreamNotFound
        | Code::ScheduleNotFound
        | Code::KafkaClusterNotFound
        | Code::SubscriptionNotFound
        | Code::NotFound => StatusCode::NOT_FOUND,
        Code::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
        Code::BodyTimedOut => StatusCode::REQUEST_TIMEOUT,
        Code::AlreadyExists
        | Code::UnknownSubject
        | Code::VersionConflict
        | Code::AlreadyCompleted
        | Code::NotCompleted
        | Code::WrongStatus
        | Code::ServiceTypeChanged
        | Code::UnexpectedCodeVersion
        | Code::DeploymentHasTraffic
        | Code::DeploymentHasInvocations
        | Code::DeploymentHasHandler
        | Code::DeploymentInRamp
        | Code::UnsafeReplay
        | Code::LimitReached
        | Code::Conflict => StatusCode::CONFLICT,
        Code::JournalDeleted => StatusCode::GONE,
        Code::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Code::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        Code::InvalidBody | Code::RestartUnsupported => StatusCode::UNPROCESSABLE_ENTITY,
        Code::NotStarted => StatusCode::TOO_EARLY,
        Code::Overloaded => StatusCode::TOO_MANY_REQUESTS,
        Code::EndpointUnreachable
        | Code::EndpointHttp1Only
        | Code::EndpointPathUnknown
        | Code::EndpointFailed
        | Code::QueryFailed
        | Code::Internal
        | Code::Other(_) => StatusCode::INTERNAL_SERVER_ERROR,
        Code::UpgradeNeeded | Code::NotImplemented => StatusCode::NOT_IMPLEMENTED,
        Code::NotProvisioned | Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use utoipa::PartialSchema as _;

    use super::*;

    #[test]
    fn the_reference_has_each_code_with_its_status() {
        let page = include_str!("../../../../docs/reference/admin-errors.md");
        let schema = serde_json::to_value(Code::schema()).unwrap();
        let codes: Vec<Code> = serde_json::from_value(schema["enum"].clone()).unwrap();
        assert!(codes.contains(&Code::Unavailable));
        for code in codes {
            let start = format!("| {} |", status_of(&code).as_u16());
            let name = format!("`{}`", code.as_str());
            assert!(page.lines().any(|row| row.starts_with(&start) && row.contains(&name)), "{start} {name}");
        }
    }
}
