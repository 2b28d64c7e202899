//! The credentials and addresses that this node uses for AWS.

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};

/// The credentials of the node and the addresses of AWS.
#[derive(Debug, Clone)]
pub struct Environment {
    pub(crate) credentials: Result<AwsCredentialProvider, String>,
    /// Replaces the address of AWS Lambda, for example with that of a local emulator.
    lambda_url: Option<String>,
    /// Replaces the address of the AWS Security Token Service.
    sts_url: Option<String>,
}

impl Environment {
    /// Uses the environment variables of AWS, such as `AWS_ACCESS_KEY_ID`, or the role of the
    /// container or machine.
    pub fn of_process() -> Self {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let common = || variable("AWS_ENDPOINT_URL");
        // The store is only used for its credentials, which do not depend on the bucket.
        let store = AmazonS3Builder::from_env().with_bucket_name("unused").build();
        Self {
            credentials: match store {
                Ok(store) => Ok(store.credentials().clone()),
                Err(error) => Err(error.to_string()),
            },
            lambda_url: variable("AWS_ENDPOINT_URL_LAMBDA").or_else(common),
            sts_url: variable("AWS_ENDPOINT_URL_STS").or_else(common),
        }
    }

    /// Uses a fixed access key, and `url` instead of the addresses of AWS.
    pub fn fixed(url: &str, key_id: &str, secret_key: &str) -> Self {
        let credential = AwsCredential { key_id: key_id.to_owned(), secret_key: secret_key.to_owned(), token: None };
        Self {
            credentials: Ok(std::sync::Arc::new(StaticCredentialProvider::new(credential))),
            lambda_url: Some(url.to_owned()),
            sts_url: Some(url.to_owned()),
        }
    }

    pub(crate) fn url(&self, service: Service, region: &str) -> String {
        let configured = match service {
            Service::Lambda => &self.lambda_url,
            Service::Sts => &self.sts_url,
        };
        match configured {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => {
                let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
                format!("https://{}.{region}.amazonaws.com{suffix}", service.name())
            }
        }
    }
}

/// A service of AWS.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Service {
    Lambda,
    Sts,
}

impl Service {
    /// The name in addresses and signatures.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Lambda => "lambda",
            Self::Sts => "sts",
        }
    }
}
