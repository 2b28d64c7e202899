//! Follows the files that the TLS properties of a client name. Start at [`follow`].
//!
//! The Kafka client reads them only when it is created, so a reader creates a new one when they change. It understands
//! more formats in a file than in a property, so it gets their paths. While it cannot read a file, it gets their last
//! usable contents instead.

use std::path::{Path, PathBuf};

use abide_renewal::Renewable;
use abide_schema::KafkaProperties;
use abide_tls::Lifetime;
use abide_types::Timestamp;
use rdkafka::ClientConfig;
use rdkafka::consumer::BaseConsumer;

use crate::client::describe_invalid;

/// Each property with a path, and the property for its content, if there is one.
const FILES: [(&str, Option<&str>); 5] = [
    (AUTHORITY, Some("ssl.ca.pem")),
    ("ssl.certificate.location", Some("ssl.certificate.pem")),
    ("ssl.key.location", Some("ssl.key.pem")),
    ("ssl.keystore.location", None),
    ("ssl.crl.location", None),
];
/// It can also name a folder, or be the word `probe`.
const AUTHORITY: &str = "ssl.ca.location";

/// The files when they were last usable.
pub(crate) struct Usable {
    /// The properties with the contents in place of the paths.
    pub(crate) with_contents: KafkaProperties,
    /// Whether the client could read the files themselves. It cannot read UTF-16, for example.
    pub(crate) can_be_read: bool,
}

/// Returns `None` if the client reads no file. Blocks.
pub(crate) fn follow(cluster: &str, properties: &KafkaProperties) -> Option<Renewable<Usable>> {
    properties.get("security.protocol").filter(|protocol| protocol.to_lowercase().ends_with("ssl"))?;
    let is_read = |(location, content): &(&str, Option<&str>)| {
        let is_named = |path: &String| *location != AUTHORITY || Path::new(path).is_file();
        let has_content = content.is_some_and(|content| properties.contains_key(content));
        properties.get(*location).is_some_and(|path| !path.is_empty() && is_named(path)) && !has_content
    };
    let files = Vec::from_iter(FILES.into_iter().filter(is_read));
    let paths = Vec::from_iter(files.iter().map(|(location, _)| PathBuf::from(&properties[*location])));
    if paths.is_empty() {
        return None;
    }
    let has_only_a_path = files.iter().any(|(_, content)| content.is_none());
    let original = properties.clone();
    let parse = move |contents: &[Vec<u8>]| {
        let mut properties = original.clone();
        for ((location, content), bytes) in files.iter().zip(contents) {
            if let Some(content) = content {
                properties.remove(*location);
                properties.insert((*content).to_owned(), String::from_utf8_lossy(bytes).into_owned());
            }
        }
        check_lifetime(&properties)?;
        let can_be_read = check(&original).is_ok();
        if !can_be_read {
            check(&properties)?;
        }
        Ok(Usable { with_contents: properties, can_be_read })
    };
    let renewable = Renewable::expect(&format!("the TLS files of the Kafka cluster '{cluster}'"), paths, parse);
    if has_only_a_path {
        renewable.mark_as_reference();
    }
    Some(renewable.followed())
}

/// The client would present any certificate, and the broker's refusal does not say why.
fn check_lifetime(properties: &KafkaProperties) -> Result<(), String> {
    let certificate = properties.get("ssl.certificate.pem");
    let now = Timestamp::from_system(abide_clock::time_of_day()).0;
    match certificate.and_then(|text| Lifetime::of_pem(text.as_bytes())) {
        Some(lifetime) if lifetime.until < now => Err("the client certificate has expired".to_owned()),
        Some(lifetime) if now < lifetime.from => Err("the client certificate is not valid yet".to_owned()),
        _ => Ok(()),
    }
}

/// Creates a client without brokers, which parses the certificates and compares the key with its certificate.
fn check(properties: &KafkaProperties) -> Result<(), String> {
    let mut config = ClientConfig::new();
    config.set("security.protocol", "ssl");
    for (name, value) in properties.iter().filter(|(name, _)| name.starts_with("ssl.")) {
        if value.is_empty() && name.ends_with(".pem") {
            return Err(format!("the content for {name} is empty"));
        }
        config.set(name, value);
    }
    config.create::<BaseConsumer>().map(drop).map_err(|error| describe_invalid(&error))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_client_reads_each_authority_that_it_can() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let properties = [("security.protocol", "SSL"), (AUTHORITY, file.path().to_str().unwrap())];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let plain = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
        let trusted = plain.replace("CERTIFICATE", "TRUSTED CERTIFICATE");
        let utf_16 = format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (content, can_be_read) in
            [(trusted.clone().into(), true), ((plain + &trusted).into(), true), (utf_16, false)]
        {
            std::fs::write::<_, Vec<u8>>(&file, content).unwrap();
            assert_eq!(follow("formats", &properties).unwrap().get().unwrap().can_be_read, can_be_read);
        }
    }

    #[test]
    fn a_broken_file_that_the_client_reads_itself_has_no_former_content() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display().to_string();
        let authority = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
        for (name, has_former) in [(AUTHORITY, true), ("ssl.crl.location", false)] {
            std::fs::write(&file, &authority).unwrap();
            let properties = [("security.protocol", "SSL"), (name, &path)];
            let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let followed = follow(name, &properties).unwrap();
            assert_eq!(followed.problem(), None);
            std::fs::write(&file, "").unwrap();
            followed.renew();
            let problem = abide_renewal::problems().into_iter().find(|problem| problem.name.contains(name));
            assert_eq!(problem.unwrap().has_former, has_former, "{name}");
        }
    }
}
