//! Converts requests to events and results to responses, in the format of API Gateway.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use serde::{Deserialize, Serialize};

use crate::lambda::error::LambdaError;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    path: &'a str,
    http_method: &'a str,
    headers: BTreeMap<&'a str, Cow<'a, str>>,
    body: String,
    is_base64_encoded: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FunctionResult {
    status_code: u16,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: Option<String>,
    #[serde(default)]
    is_base64_encoded: bool,
}

/// The error of a function that threw an exception or timed out.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FunctionFailure {
    error_message: Option<String>,
    error_type: Option<String>,
}

pub(crate) fn encode(request: &Request<Bytes>) -> Vec<u8> {
    let headers = request.headers().iter();
    let event = Event {
        path: request.uri().path(),
        http_method: request.method().as_str(),
        headers: headers.map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes()))).collect(),
        body: STANDARD.encode(request.body()),
        is_base64_encoded: true,
    };
    serde_json::to_vec(&event).expect("strings and a map with string keys")
}

pub(crate) fn decode(result: &[u8]) -> Result<Response<Bytes>, LambdaError> {
    let invalid = |reason: String| LambdaError::Response(reason);
    let result: FunctionResult = serde_json::from_slice(result).map_err(|error| invalid(error.to_string()))?;
    let body = result.body.unwrap_or_default();
    let body = if result.is_base64_encoded {
        STANDARD.decode(body).map_err(|error| invalid(format!("its body is not valid Base64: {error}")))?
    } else {
        body.into_bytes()
    };
    let mut response = Response::new(Bytes::from(body));
    *response.status_mut() = StatusCode::from_u16(result.status_code)
        .map_err(|_| invalid(format!("invalid status {}", result.status_code)))?;
    *response.headers_mut() = headers(&result.headers).map_err(invalid)?;
    Ok(response)
}

fn headers(headers: &BTreeMap<String, String>) -> Result<HeaderMap, String> {
    let parsed = headers.iter().map(|(name, value)| {
        let invalid = || format!("invalid header '{name}'");
        let header: HeaderName = name.parse().map_err(|_| invalid())?;
        Ok((header, HeaderValue::from_str(value).map_err(|_| invalid())?))
    });
    parsed.collect()
}

/// Describes the failure of a function.
pub(crate) fn failure(result: &[u8]) -> LambdaError {
    let text = match serde_json::from_slice::<FunctionFailure>(result) {
        Ok(FunctionFailure { error_message: Some(message), error_type }) => match error_type {
            Some(ty) => format!("{ty}: {message}"),
            None => message,
        },
        _ => String::from_utf8_lossy(result).into_owned(),
    };
    LambdaError::Function(text)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_request_becomes_an_event() {
        let request = Request::post("http://lambda/invoke/Greeter/greet")
            .header("x-a", "b")
            .body(Bytes::from_static(b"\x00\x01"))
            .unwrap();
        let event = String::from_utf8(encode(&request)).unwrap();
        expect![[r#"{"path":"/invoke/Greeter/greet","httpMethod":"POST","headers":{"x-a":"b"},"body":"AAE=","isBase64Encoded":true}"#]]
            .assert_eq(&event);
    }

    #[test]
    fn a_result_becomes_a_response() {
        let show = |text: &str| match decode(text.as_bytes()) {
            Ok(response) => format!("{} {:?} {:?}", response.status(), response.headers(), response.body()),
            Err(error) => error.to_string(),
        };
        for (result, expected) in [
            (
                r#"{"statusCode":200,"headers":{"A":"b"},"isBase64Encoded":true,"body":"AAE="}"#,
                r#"200 OK {"a": "b"} b"\0\x01""#,
            ),
            (r#"{"statusCode":404,"body":"no"}"#, r#"404 Not Found {} b"no""#),
            (r#"{"statusCode":415}"#, r#"415 Unsupported Media Type {} b"""#),
            (r#"{"statusCode":7}"#, "the function returned an invalid response: invalid status 7"),
            ("{}", "the function returned an invalid response: missing field `statusCode` at line 1 column 2"),
        ] {
            assert_eq!(show(result), expected);
        }
    }

    #[test]
    fn failures_name_the_error_of_the_function() {
        let text = |result: &str| failure(result.as_bytes()).to_string();
        assert_eq!(
            text(r#"{"errorType":"Sandbox.Timedout","errorMessage":"Task timed out"}"#),
            "the function failed: Sandbox.Timedout: Task timed out"
        );
        assert_eq!(text("oops"), "the function failed: oops");
    }
}
