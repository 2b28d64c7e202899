//! Files with certificates in PEM format.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject as _};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// Why a file is not a list of certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The file has another format, or only a key.
    #[error("it contains no certificate in PEM format")]
    Empty,
    /// The first line of a certificate has other characters, as happens when files are joined.
    #[error("line {0} must be exactly {BEGIN}: remove other characters from it, also invisible ones")]
    Begin(usize),
    /// The file is cut off.
    #[error("it lacks a line that begins with -----END")]
    End,
    /// The text between the first and the last line is damaged.
    #[error("a part of it is not valid base64 between a line -----BEGIN and a line -----END")]
    Damaged,
}

/// All certificates in the content of a file, which has passed [`in_utf8`](crate::text::in_utf8).
///
/// # Errors
/// There is none, or one of them cannot be read.
pub fn certificates(content: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    // The parser would take such a certificate for a comment, and skip it.
    if let Some(index) = String::from_utf8_lossy(content).lines().position(has_misplaced_begin) {
        return Err(PemError::Begin(index + 1));
    }
    match CertificateDer::pem_slice_iter(content).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err(PemError::Empty),
        Ok(found) => Ok(found),
        Err(pem::Error::MissingSectionEnd { .. }) => Err(PemError::End),
        Err(_) => Err(PemError::Damaged),
    }
}

fn has_misplaced_begin(line: &str) -> bool {
    let mut parts = line.split('\r').filter(|part| !part.starts_with('#'));
    parts.any(|part| part.contains("-----BEGIN") && part.contains("CERTIFICATE-----") && part.trim_end() != BEGIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";

    fn count(text: &str) -> Result<usize, PemError> {
        certificates(text.as_bytes()).map(|found| found.len())
    }

    #[test]
    fn comments_and_line_ends_do_not_matter() {
        for end in ["\n", "\r\n", "\r", " \n"] {
            assert_eq!(count(&format!("Subject: a\n{ONE}\n# {BEGIN}\n\n{ONE}").replace('\n', end)), Ok(2), "{end:?}");
        }
    }

    #[test]
    fn no_certificate_is_skipped() {
        assert_eq!(count(&format!("{ONE}{ONE}")), Err(PemError::Begin(3)));
        assert_eq!(count(&format!("{ONE}\n\u{feff}{ONE}")), Err(PemError::Begin(4)));
        assert_eq!(count(&format!("{ONE}\n  {ONE}")), Err(PemError::Begin(4)));
        assert_eq!(count(&format!("{ONE}\n{BEGIN}\nAAAA")), Err(PemError::End));
        assert_eq!(count(&format!("{ONE}\n{}", ONE.replace("AAAA", "A?AA"))), Err(PemError::Damaged));
        assert_eq!(count(""), Err(PemError::Empty));
    }
}
