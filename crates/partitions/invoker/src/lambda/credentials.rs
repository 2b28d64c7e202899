//! Credentials of roles that this node assumes. Start at [`Credentials::get`].

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http::header::CONTENT_TYPE;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpClient, HttpRequestBody};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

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
    let form = format!(
        "Action=AssumeRole&Version=2011-06-15&RoleSessionName=abide&RoleArn={}",
        utf8_percent_encode(role, NON_ALPHANUMERIC)
    );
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
    let field = |name: &str| element(&body, name);
    if !status.is_success() {
        let message = field("Message").unwrap_or("no explanation");
        return Err(failed(format!("AWS answered {status}: {message}")));
    }
    match (field("AccessKeyId"), field("SecretAccessKey"), field("SessionToken")) {
        (Some(key_id), Some(secret_key), Some(token)) => Ok(AwsCredential {
            key_id: key_id.to_owned(),
            secret_key: secret_key.to_owned(),
            token: Some(token.to_owned()),
        }),
        _ => Err(failed("the response has no credentials".to_owned())),
    }
}

/// The text of the first XML element with this name. Escapes are not decoded, because credentials contain none.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    Some(text.trim())
}
