//! The headers that are secret in every cluster.

/// The usual headers of credentials. The names are exact, because a word such as `key` also matches `idempotency-key`.
/// The signature of a webhook is not among them: it is valid only for its own body, and a replay needs it.
pub(crate) const CREDENTIAL_HEADERS: &[&str] = &[
    // HTTP
    "authorization",
    "cookie",
    "proxy-authorization",
    "set-cookie",
    // API keys and tokens
    "access-token",
    "api-key",
    "api-token",
    "apikey",
    "auth-token",
    "x-access-token",
    "x-api-key",
    "x-api-secret",
    "x-api-token",
    "x-apikey",
    "x-auth-key",
    "x-auth-token",
    "x-authorization",
    "x-client-secret",
    "x-id-token",
    "x-refresh-token",
    "x-session-token",
    "x-webhook-secret",
    // CSRF tokens
    "csrf-token",
    "x-csrf-token",
    "x-csrftoken",
    "x-xsrf-token",
    // Proxies and gateways
    "x-auth-request-access-token",
    "x-forwarded-access-token",
    "x-forwarded-authorization",
    "x-jwt-assertion",
    "x-original-authorization",
    "x-pomerium-jwt-assertion",
    // AWS
    "x-amz-security-token",
    "x-amzn-oidc-accesstoken",
    "x-amzn-oidc-data",
    // Azure
    "ocp-apim-subscription-key",
    "x-functions-key",
    "x-ms-token-aad-access-token",
    "x-ms-token-aad-id-token",
    "x-ms-token-aad-refresh-token",
    "x-zumo-auth",
    // Cloudflare
    "cf-access-client-secret",
    "cf-access-jwt-assertion",
    "cf-access-token",
    // Google
    "x-firebase-appcheck",
    "x-goog-api-key",
    "x-goog-iap-jwt-assertion",
    "x-serverless-authorization",
    // GitLab
    "job-token",
    "private-token",
    "x-gitlab-token",
    // Other products
    "x-consul-token",
    "x-shopify-access-token",
    "x-telegram-bot-api-secret-token",
    "x-vault-token",
];
