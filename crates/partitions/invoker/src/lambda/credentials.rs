//! Credentials of roles that this node assumes. Start at [`Credentials::get`].

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http::header::CONTENT_TYPE;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpClient, HttpRequestBody};
use serde::Deserialize;

use crate::auth::credential_cache::{Credential, CredentialCache};
use crate::lambda::environment::{Environment, Service};
use crate::lambda::error::LambdaError;

/// How long AWS accepts the credentials of a role.
const ROLE_CREDENTIALS_LIFETIME: Duration = Duration::from_secs(3600);

/// Credentials of this node and of the roles that it has assumed.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    roles: CredentialCache<String, Arc<AwsCredential>>,
}

impl Credentials {
    /// The credentials of `role`, or those of the node.
    pub(crate) async fn get(
        &self,
        environment: &Environment,
        http: &HttpClient,
        region: &str,
        role: Option<&str>,
    ) -> Result<Arc<AwsCredential>, LambdaError> {
        let Some(role) = role else {
            return of_node(environment).await;
        };
        let request = || {
            let environment = environment.clone();
            let http = http.clone();
            let region = region.to_owned();
            let role = role.to_owned();
            async move {
                let expires_at = abide_clock::time_of_day() + ROLE_CREDENTIALS_LIFETIME;
                let credential = assume(&environment, &http, &region, &role).await?;
                Ok(Credential::new(Arc::new(credential), expires_at))
            }
        };
        self.roles.get(&role.to_owned(), request).await
    }
}

async fn of_node(environment: &Environment) -> Result<Arc<AwsCredential>, LambdaError> {
    let provider = environment.credentials.clone();
    let provider = provider.map_err(LambdaError::Credentials)?;
    let credential = provider.get_credential().await;
    credential.map_err(|error| LambdaError::Credentials(error.to_string()))
}

/// Requests temporary credentials of a role.
async fn assume(
    environment: &Environment,
    http: &HttpClient,
    region: &str,
    role: &str,
) -> Result<AwsCredential, LambdaError> {
    let node = of_node(environment).await?;
    let failed = |reason: String| LambdaError::Role { role: role.to_owned(), reason };
    let parameters =
        [("Action", "AssumeRole"), ("Version", "2011-06-15"), ("RoleSessionName", "abide"), ("RoleArn", role)];
    let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    let url = format!("{}/", environment.url(Service::Sts, region));
    let mut request = Request::post(url)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(HttpRequestBody::from(form))
        .map_err(|error| failed(error.to_string()))?;
    AwsAuthorizer::new(&node, Service::Sts.name(), region)
        .try_authorize(&mut request, None)
        .map_err(|error| failed(error.to_string()))?;
    let response = http.execute(request).await;
    let response = response.map_err(|error| failed(error.to_string()))?;
    let status = response.status();
    let body = response.into_body().bytes().await;
    let body = body.map_err(|error| failed(error.to_string()))?;
    let body = String::from_utf8_lossy(&body);
    if !status.is_success() {
        let refusal = quick_xml::de::from_str::<ErrorResponse>(&body);
        let message = refusal.map_or_else(|_| "no explanation".to_owned(), |refusal| refusal.error.message);
        return Err(failed(format!("AWS answered {status}: {message}")));
    }
    // The error of the parser could quote a secret.
    let response = quick_xml::de::from_str::<AssumeRoleResponse>(&body);
    let response = response.map_err(|_| failed("the response has no credentials".to_owned()))?;
    let RoleCredentials { access_key_id, secret_access_key, session_token } = response.assume_role_result.credentials;
    Ok(AwsCredential {
        key_id: access_key_id.trim().to_owned(),
        secret_key: secret_access_key.trim().to_owned(),
        token: Some(session_token.trim().to_owned()),
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumeRoleResponse {
    assume_role_result: AssumeRoleResult,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumeRoleResult {
    credentials: RoleCredentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RoleCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorResponse {
    error: ErrorDetails,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorDetails {
    message: String,
}
