//! The error responses that routes share. A route lists the types of this module in its `responses`.

use std::collections::BTreeMap;

use abide_admin_types::error::{CODE_HEADER, ErrorCode, ErrorDescriptionResponse as Body};
use utoipa::openapi::{Content, Header, OpenApi, Ref, RefOr, Response, ResponseBuilder};
use utoipa::{IntoResponses, PartialSchema as _, ToSchema as _};

const JSON: &str = "application/json";
const TEXT: &str = "text/plain";

/// The status, the name, the content types and the description of each error.
#[rustfmt::skip]
const ERRORS: [(u16, &str, &[&str], &str); 12] = [
    (400, "BadRequest", &[JSON, TEXT], "Invalid value of a field, or a malformed request (then in plain text)."),
    (404, "NotFound", &[JSON], "Unknown resource."),
    (405, "MethodNotAllowed", &[JSON], "The method is not supported for this path and version."),
    (409, "Conflict", &[JSON], "The request conflicts with the current state."),
    (410, "Gone", &[JSON], "The required data is no longer retained."),
    (415, "UnsupportedMediaType", &[TEXT], "The content type of the body is not JSON."),
    (422, "UnprocessableEntity", &[JSON, TEXT], "The JSON of the body does not match the schema (plain text), \
        or the operation is not supported for this invocation."),
    (425, "TooEarly", &[JSON], "The invocation has not started yet."),
    (429, "TooManyRequests", &[JSON], "Too many concurrent requests."),
    (500, "InternalServerError", &[JSON], "Internal error, or failure of an endpoint."),
    (501, "NotImplemented", &[], "Not implemented, or not available on this node."),
    (503, "ServiceUnavailable", &[JSON], "A part of the cluster is unreachable."),
];

macro_rules! errors {
    ($($name:ident = $statuses:expr;)*) => {
        $(pub(crate) struct $name;

        impl IntoResponses for $name {
            fn responses() -> BTreeMap<String, RefOr<Response>> {
                references(&$statuses)
            }
        })*
    };
}

errors! {
    BadRequest = [400];
    NotFound = [404];
    MethodNotAllowed = [405];
    Conflict = [409];
    Gone = [410];
    UnprocessableEntity = [422];
    TooEarly = [425];
    TooManyRequests = [429];
    InternalServerError = [500];
    NotImplemented = [501];
    ServiceUnavailable = [503];
    InvalidJson = [415, 422];
    ServerError = [500, 503];
}

fn references(statuses: &[u16]) -> BTreeMap<String, RefOr<Response>> {
    let errors = ERRORS.iter().filter(|(status, ..)| statuses.contains(status));
    errors.map(|(status, name, ..)| (status.to_string(), Ref::from_response_name(*name).into())).collect()
}

/// Adds the errors to the components, and 429 to every operation, because the limit of requests applies to all.
pub(crate) fn add_to(api: &mut OpenApi) {
    let components = api.components.get_or_insert_default();
    components.schemas.insert(Body::name().into_owned(), Body::schema());
    components.schemas.insert(ErrorCode::name().into_owned(), ErrorCode::schema());
    for (status, name, content_types, description) in ERRORS {
        let mut response = ResponseBuilder::new().description(description).header(CODE_HEADER, code_header());
        for &content_type in content_types {
            let schema = match content_type {
                JSON => Ref::from_schema_name(Body::name()).into(),
                _ => String::schema(),
            };
            response = response.content(content_type, Content::new(Some(schema)));
        }
        if matches!(status, 429 | 503) {
            response = response.header("retry-after", Header::new(String::schema()));
        }
        components.responses.insert(name.to_owned(), response.into());
    }
    for item in api.paths.paths.values_mut() {
        let operations = [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
        for operation in operations.into_iter().flatten() {
            operation.responses.responses.extend(TooManyRequests::responses());
            // Some routes describe an error themselves.
            for (status, response) in &mut operation.responses.responses {
                if let RefOr::T(response) = response
                    && status.starts_with(['4', '5'])
                {
                    response.headers.insert(CODE_HEADER.to_owned(), code_header().into());
                }
            }
        }
    }
}

fn code_header() -> Header {
    Header::new(Ref::from_schema_name(ErrorCode::name()))
}
