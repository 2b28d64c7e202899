//! When certificates expire, and from when on operators are told. Start at [`Lifetime`].

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::prelude::{ASN1Time, X509Certificate, parse_x509_certificate};

/// The longest notice: 30 days.
const NOTICE_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// The time for which a credential is valid, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime {
    /// The beginning.
    pub from: u64,
    /// The end.
    pub until: u64,
}

/// The certificates on which one node or operator depends. A lifetime is `None` if it cannot be read.
#[derive(Debug, Clone, Copy)]
pub struct Lifetimes {
    /// The certificate of its chain that expires first.
    pub certificate: Option<Lifetime>,
    /// The first to expire of the authorities with the name of the chain's issuer. During a rotation, the old and the
    /// new one have the same name, so the old one counts until it is removed.
    pub authority: Option<Lifetime>,
}

impl Lifetime {
    /// That of the first certificate in a PEM text. `None` if it cannot be read.
    pub fn of_pem(text: &[u8]) -> Option<Self> {
        let certificate = CertificateDer::from_pem_slice(text).ok()?;
        parse(&certificate).as_ref().map(Self::of)
    }

    /// Whether the last quarter has begun, and at most 30 days are left. Tools such as cert-manager renew a certificate
    /// when a third is left, so a renewal that works causes no warning.
    pub fn is_ending(self, now: u64) -> bool {
        self.until.saturating_sub(now) <= (self.until.saturating_sub(self.from) / 4).min(NOTICE_MS_MAX)
    }

    fn of(certificate: &X509Certificate<'_>) -> Self {
        let millis = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or_default() * 1000;
        let validity = certificate.validity();
        Self { from: millis(validity.not_before), until: millis(validity.not_after) }
    }
}

impl Lifetimes {
    pub(crate) fn of(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> Self {
        let chain = Vec::from_iter(chain.iter().filter_map(|certificate| parse(certificate)));
        let authorities = authorities.iter().filter_map(|certificate| parse(certificate));
        let signers = authorities.filter(|authority| {
            chain.iter().any(|certificate| certificate.issuer().as_raw() == authority.subject().as_raw())
        });
        Self {
            certificate: chain.iter().map(Lifetime::of).min_by_key(|lifetime| lifetime.until),
            authority: signers.map(|signer| Lifetime::of(&signer)).min_by_key(|lifetime| lifetime.until),
        }
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn the_chain_and_its_own_authority_count() {
        let certificate = |name: &str, year| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_before = date_time_ymd(2000, 1, 1);
            params.not_after = date_time_ymd(year, 1, 1);
            params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
        };
        // Years from 2050 on have another encoding.
        let found = Lifetimes::of(
            &[certificate("own", 2030)],
            &[certificate("other", 2020), certificate("own", 2200), certificate("own", 2100)],
        );
        assert_eq!(found.certificate, Some(Lifetime { from: 946_684_800_000, until: 1_893_456_000_000 }));
        assert_eq!(found.authority.unwrap().until, 4_102_444_800_000);
    }

    #[test]
    fn the_notice_fits_the_lifetime() {
        const HOUR: u64 = 3_600_000;
        for (hours, notice) in [(24, 6), (365 * 24, 30 * 24)] {
            let lifetime = Lifetime { from: 0, until: hours * HOUR };
            let first = (hours - notice) * HOUR;
            assert_eq!([first - 1, first, u64::MAX].map(|now| lifetime.is_ending(now)), [false, true, true]);
        }
    }
}
