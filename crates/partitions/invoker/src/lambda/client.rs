//! Calls functions. Start at [`Lambda::call`].

use std::sync::OnceLock;

use abide_schema::FunctionArn;
use abide_types::error_chain;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderName, Request, Response, StatusCode};
use object_store::ClientOptions;
use object_store::aws::AwsAuthorizer;
use object_store::client::HttpErrorKind;
use object_store::client::{HttpClient, HttpConnector as _, HttpRequestBody, ReqwestConnector};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::lambda::credentials::Credentials;
use crate::lambda::environment::{Environment, Service};
use crate::lambda::error::LambdaError;
use crate::lambda::event;

/// The response header that AWS sets if the function has failed.
const FUNCTION_ERROR: HeaderName = HeaderName::from_static("x-amz-function-error");
/// Names the exception with which AWS has refused a request.
const ERROR_TYPE: &str = "x-amzn-errortype";

/// A function and the role with which it is called.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Function {
    /// The function.
    pub arn: FunctionArn,
    /// The ARN of the role. `None`: the credentials of this node.
    pub role: Option<String>,
}

/// Calls functions with the credentials of this node.
#[derive(Debug, Default)]
pub struct Lambda {
    /// The credentials and addresses. They are read at the first call, because most clusters have no functions.
    environment: OnceLock<Environment>,
    http: OnceLock<Result<HttpClient, String>>,
    credentials: Credentials,
}

impl From<Environment> for Lambda {
    fn from(environment: Environment) -> Self {
        Self { environment: environment.into(), ..Self::default() }
    }
}

/// The explanation of an error by AWS.
#[derive(Default, Deserialize)]
struct Explanation {
    #[serde(alias = "Message")]
    message: Option<String>,
}

impl Lambda {
    /// Sends a request to the endpoint in a function and returns its response. Does not retry.
    ///
    /// If AWS limits the rate or the request is too large, the response has the status of AWS.
    pub(crate) async fn call(
        &self,
        function: &Function,
        request: &Request<Bytes>,
    ) -> Result<Response<Bytes>, LambdaError> {
        let environment = self.environment.get_or_init(Environment::of_process);
        let http = self.http.get_or_init(connect);
        let http = http.as_ref().map_err(|reason| LambdaError::Unreachable(reason.clone()))?;
        let region = function.arn.region();
        let role = function.role.as_deref();
        let credential = self.credentials.get(environment, http, region, role).await?;
        let url = format!(
            "{}/2015-03-31/functions/{}/invocations",
            environment.url(Service::Lambda, region),
            utf8_percent_encode(function.arn.as_str(), NON_ALPHANUMERIC)
        );
        let mut call = Request::post(url)
            .header(CONTENT_TYPE, "application/json")
            .body(HttpRequestBody::from(event::encode(request)))
            .map_err(|error| LambdaError::Unreachable(error.to_string()))?;
        AwsAuthorizer::new(&credential, Service::Lambda.name(), region)
            .try_authorize(&mut call, None)
            .map_err(|error| LambdaError::Credentials(error.to_string()))?;
        let response = http.execute(call).await.map_err(unreachable)?;
        let (head, body) = response.into_parts();
        let body = body.bytes().await.map_err(unreachable)?;
        match head.status {
            StatusCode::OK if head.headers.contains_key(FUNCTION_ERROR) => Err(event::failure(&body)),
            StatusCode::OK => event::decode(&body),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::PAYLOAD_TOO_LARGE => {
                Ok(Response::from_parts(head, Bytes::new()))
            }
            StatusCode::SERVICE_UNAVAILABLE if head.headers.contains_key(RETRY_AFTER) => {
                Ok(Response::from_parts(head, Bytes::new()))
            }
            status => {
                let explanation = serde_json::from_slice::<Explanation>(&body).unwrap_or_default();
                let mut message = explanation.message.unwrap_or_else(|| "no explanation".to_owned());
                if status == StatusCode::FORBIDDEN {
                    message.push_str("; a new access key in the environment needs a restart of the node");
                }
                Err(LambdaError::Rejected { status, message, has_type: head.headers.contains_key(ERROR_TYPE) })
            }
        }
    }
}

fn connect() -> Result<HttpClient, String> {
    // A function can run for 15 minutes. The invoker has its own timeouts.
    let options = ClientOptions::new().with_allow_http(true).with_timeout_disabled().with_read_timeout_disabled();
    let client = ReqwestConnector::default().connect(&options);
    client.map_err(|error| error.to_string())
}

fn unreachable(error: object_store::client::HttpError) -> LambdaError {
    let text = error_chain(&error);
    if error.kind() == HttpErrorKind::Connect { LambdaError::Connect(text) } else { LambdaError::Unreachable(text) }
}
