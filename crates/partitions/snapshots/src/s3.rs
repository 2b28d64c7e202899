//! Combines the options for S3 with the environment variables of AWS. Start at [`builder`].

use std::ffi::OsString;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};

use crate::settings::StoreSettings;

/// Returns a builder for an S3 client. Options override environment variables, and empty variables count as unset.
pub(crate) fn builder(
    settings: &StoreSettings,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> AmazonS3Builder {
    let mut variables: Vec<_> = variables.into_iter().filter_map(parse).collect();
    if has_own_credentials(settings, &variables) {
        variables.retain(|(key, _)| !matches!(key, Key::SecretAccessKey | Key::Token));
    }
    let options = [
        (Key::Region, &settings.aws_region),
        // `Key::S3Endpoint` has priority over `Key::Endpoint`, so the option overrides both variables.
        (Key::S3Endpoint, &settings.aws_endpoint_url),
        (Key::AccessKeyId, &settings.aws_access_key_id),
        (Key::SecretAccessKey, &settings.aws_secret_access_key),
        (Key::Token, &settings.aws_session_token),
    ];
    let options = options.into_iter().filter_map(|(key, value)| Some((key, value.clone()?)));
    let mut builder = AmazonS3Builder::new();
    for (key, value) in variables.into_iter().chain(options) {
        builder = builder.with_config(key, value);
    }
    // Amazon S3 accepts checksums in all buckets. Other stores get them on demand: see `crate::uploader`.
    let is_unset = |key| builder.get_config_value(&key).is_none();
    if [Key::Endpoint, Key::S3Endpoint, Key::Checksum].into_iter().all(is_unset) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    if settings.aws_allow_http { builder.with_allow_http(true) } else { builder }
}

fn parse((name, value): (OsString, OsString)) -> Option<(Key, String)> {
    let name = name.to_str().filter(|name| name.starts_with("AWS_"))?;
    let value = value.into_string().ok().filter(|value| !value.is_empty())?;
    Some((name.to_ascii_lowercase().parse().ok()?, value))
}

/// Whether the options have their own access key, to which the secret and the session token of the environment do not
/// belong. That is the case if the options also have a secret, or if the environment names another access key.
fn has_own_credentials(settings: &StoreSettings, variables: &[(Key, String)]) -> bool {
    let Some(own) = &settings.aws_access_key_id else {
        return false;
    };
    let is_other = |(key, value): &(Key, String)| *key == Key::AccessKeyId && value != own;
    settings.aws_secret_access_key.is_some() || variables.iter().any(is_other)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VARIABLES: [(&str, &str); 4] = [
        ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1"),
        ("AWS_ACCESS_KEY_ID", "their-key"),
        ("AWS_SECRET_ACCESS_KEY", "their-secret"),
        ("AWS_SESSION_TOKEN", "their-token"),
    ];

    /// The endpoint and the credentials. No client is created.
    fn chosen(settings: &StoreSettings, variables: &[(&str, &str)]) -> String {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        let builder = builder(settings, variables);
        let keys = [Key::S3Endpoint, Key::AccessKeyId, Key::SecretAccessKey, Key::Token];
        let values = keys.map(|key| builder.get_config_value(&key).unwrap_or_else(|| "-".into()));
        values.join(" ")
    }

    #[test]
    fn uploads_to_amazon_have_checksums_and_a_variable_selects_them_for_other_stores() {
        let checksum = |variables: &[(&str, &str)]| {
            let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
            builder(&StoreSettings::default(), variables).get_config_value(&Key::Checksum)
        };
        let endpoint = ("AWS_ENDPOINT_URL", "http://127.0.0.1:1");
        let algorithm = ("AWS_CHECKSUM_ALGORITHM", "crc64nvme");
        assert_eq!(checksum(&[]).as_deref(), Some("sha256"));
        assert_eq!(checksum(&[algorithm]).as_deref(), Some("crc64nvme"));
        assert_eq!(checksum(&[endpoint]), None);
        assert_eq!(checksum(&VARIABLES), None);
        assert_eq!(checksum(&[endpoint, algorithm]).as_deref(), Some("crc64nvme"));
    }

    #[test]
    fn options_override_variables_and_credentials_are_not_mixed() {
        let mut settings = StoreSettings::default();
        let theirs = "http://127.0.0.1:1 their-key their-secret their-token";
        assert_eq!(chosen(&settings, &VARIABLES), theirs);
        settings.aws_endpoint_url = Some("http://127.0.0.1:2".to_owned());
        settings.aws_access_key_id = Some("key".to_owned());
        assert_eq!(chosen(&settings, &VARIABLES), "http://127.0.0.1:2 key - -");
        // Only the secret is kept out of the file.
        let variables = [("AWS_SECRET_ACCESS_KEY", "kept"), ("AWS_SESSION_TOKEN", "")];
        assert_eq!(chosen(&settings, &variables), "http://127.0.0.1:2 key kept -");
        settings.aws_secret_access_key = Some("secret".to_owned());
        assert_eq!(chosen(&settings, &VARIABLES), "http://127.0.0.1:2 key secret -");
    }
}
