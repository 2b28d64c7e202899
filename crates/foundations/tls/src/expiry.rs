//! When certificates expire, and from when on operators are told. Start at [`Lifetime`].

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader, Tag};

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
        fields(&certificate).ok().map(|fields| fields.lifetime)
    }

    /// Whether the last quarter has begun, and at most 30 days are left. Tools such as cert-manager renew a certificate
    /// when a third is left, so a renewal that works causes no warning.
    pub fn is_ending(self, now: u64) -> bool {
        self.until.saturating_sub(now) <= (self.until.saturating_sub(self.from) / 4).min(NOTICE_MS_MAX)
    }
}

impl Lifetimes {
    pub(crate) fn of(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> Self {
        let chain: Vec<Fields> = chain.iter().flat_map(|certificate| fields(certificate)).collect();
        let authorities = authorities.iter().flat_map(|certificate| fields(certificate));
        let signers =
            authorities.filter(|authority| chain.iter().any(|certificate| certificate.issuer == authority.subject));
        Self {
            certificate: chain.iter().map(|certificate| certificate.lifetime).min_by_key(|lifetime| lifetime.until),
            authority: signers.map(|signer| signer.lifetime).min_by_key(|lifetime| lifetime.until),
        }
    }
}

/// The parts of a `TBSCertificate` (RFC 5280, 4.1) that rustls does not expose.
struct Fields {
    issuer: Vec<u8>,
    lifetime: Lifetime,
    subject: Vec<u8>,
}

fn fields(certificate: &[u8]) -> ASN1Result<Fields> {
    let parts = yasna::parse_der(certificate, |reader| reader.collect_sequence_of(|part| part.read_der()))?;
    yasna::parse_der(parts.first().map_or(&[], Vec::as_slice), |signed| {
        signed.read_sequence(|fields| {
            let _version =
                fields.read_optional(|field| field.read_tagged(Tag::context(0), |version| version.read_u8()))?;
            let _serial = fields.next().read_der()?;
            let _algorithm = fields.next().read_der()?;
            let issuer = fields.next().read_der()?;
            let lifetime = fields
                .next()
                .read_sequence(|times| Ok(Lifetime { from: time(times.next())?, until: time(times.next())? }))?;
            let subject = fields.next().read_der()?;
            while fields.read_optional(|field| field.read_der())?.is_some() {}
            Ok(Fields { issuer, lifetime, subject })
        })
    })
}

fn time(reader: BERReader<'_, '_>) -> ASN1Result<u64> {
    let seconds = if reader.lookahead_tag()? == TAG_UTCTIME {
        reader.read_utctime()?.datetime().unix_timestamp()
    } else {
        reader.read_generalized_time()?.datetime().unix_timestamp()
    };
    Ok(u64::try_from(seconds).unwrap_or_default() * 1000)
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
