//! Ids that clients see, with their text forms: see `docs/reference/service-protocol.md`, "Identifiers".

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;

use crate::codec::{
    IdError, U64_DIGITS, U128_DIGITS, check_length, parse_u64, parse_u128, push_u64, push_u128, strip_prefix,
};
use crate::partitioning::PartitionKey;

/// Base64url for awakeable IDs: written without padding, parsed with or without.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_encode_padding(false).with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

macro_rules! into_bytes {
    ($name:ident) => {
        impl From<&$name> for Bytes {
            fn from(id: &$name) -> Self {
                Self::copy_from_slice(&id.to_bytes())
            }
        }

        impl From<$name> for Bytes {
            fn from(id: $name) -> Self {
                Self::from(&id)
            }
        }
    };
}

into_bytes!(InvocationId);
into_bytes!(QueueId);

/// Identifies an invocation. The partition key determines the partition that owns it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct InvocationId {
    partition_key: PartitionKey,
    uuid: [u8; 16],
}

impl InvocationId {
    /// Size of the binary format.
    pub const LENGTH: usize = 24;

    /// Creates an ID.
    pub const fn new(partition_key: PartitionKey, uuid: [u8; 16]) -> Self {
        Self { partition_key, uuid }
    }

    /// The key that determines the partition.
    pub const fn partition_key(&self) -> PartitionKey {
        self.partition_key
    }

    /// Distinguishes invocations with the same partition key.
    pub const fn uuid(&self) -> [u8; 16] {
        self.uuid
    }

    /// The binary format: partition key (8 bytes, big-endian), then UUID (16 bytes).
    pub fn to_bytes(&self) -> [u8; Self::LENGTH] {
        let mut bytes = [0; Self::LENGTH];
        bytes[..8].copy_from_slice(&self.partition_key.0.to_be_bytes());
        bytes[8..].copy_from_slice(&self.uuid);
        bytes
    }

    /// The binary format followed by the tag of a run, if that has one. Used as `StartMessage.id`, from which SDKs
    /// build the IDs of awakeables.
    pub fn with_run(&self, run: RunTag) -> Bytes {
        [&self.to_bytes()[..], &run.to_bytes()[..]].concat().into()
    }

    /// Parses the binary format; `None` if the length is not [`Self::LENGTH`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LENGTH] = bytes.try_into().ok()?;
        let (key, uuid) = bytes.split_at(8);
        Some(Self {
            partition_key: PartitionKey(u64::from_be_bytes(key.try_into().ok()?)),
            uuid: uuid.try_into().ok()?,
        })
    }
}

impl fmt::Display for InvocationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::with_capacity(5 + U64_DIGITS + U128_DIGITS);
        text.push_str("inv_1");
        push_u64(&mut text, self.partition_key.0.to_be_bytes());
        push_u128(&mut text, self.uuid);
        f.write_str(&text)
    }
}

impl fmt::Debug for InvocationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for InvocationId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let body = strip_prefix(text, "inv")?;
        check_length(text, body, U64_DIGITS + U128_DIGITS)?;
        let (key, uuid) = body.split_at(U64_DIGITS);
        Ok(Self { partition_key: PartitionKey(u64::from_be_bytes(parse_u64(key)?)), uuid: parse_u128(uuid)? })
    }
}

macro_rules! ulid_id {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(pub u128);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let mut text = String::from(concat!($prefix, "_1"));
                push_u128(&mut text, self.0.to_be_bytes());
                f.write_str(&text)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                let body = strip_prefix(text, $prefix)?;
                check_length(text, body, U128_DIGITS)?;
                Ok(Self(u128::from_be_bytes(parse_u128(body)?)))
            }
        }
    };
}

ulid_id! {
    /// Identifies a deployment. A ULID, so that later deployments sort after earlier ones.
    DeploymentId, "dp"
}

impl DeploymentId {
    /// Reads the stored form. `None` if the length is wrong, as it is for "no deployment".
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Some(Self(u128::from_be_bytes(bytes.try_into().ok()?)))
    }
}

/// The stored form.
impl From<DeploymentId> for Bytes {
    fn from(id: DeploymentId) -> Self {
        Self::copy_from_slice(&id.0.to_be_bytes())
    }
}

ulid_id! {
    /// Identifies a subscription to a Kafka topic. A ULID.
    SubscriptionId, "sub"
}

/// Ties the ID of an awakeable to one run. Successive runs have the same invocation ID if a workflow key or an
/// idempotency key is used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RunTag {
    /// The tag of a run from before version 13 of the state machine. Clients can compute it.
    Number(u32),
    /// Bytes that clients can learn only from the ID of one of the run's awakeables.
    Secret([u8; RunTag::SECRET_LENGTH]),
}

impl RunTag {
    /// For runs from before version 7 of the state machine, and for those with a random ID from before version 13.
    pub const NONE: Self = Self::Number(0);

    /// Size of a secret. With it, the ID of an awakeable has at most 64 characters, and all SDKs write the same ID,
    /// because its base64 needs no padding.
    pub const SECRET_LENGTH: usize = 14;

    /// The bytes that follow the invocation in the ID of an awakeable.
    pub fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::NONE => Vec::new(),
            Self::Number(number) => number.to_be_bytes().into(),
            Self::Secret(secret) => secret.into(),
        }
    }

    /// Parses the result of [`Self::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        match *bytes {
            [] => Some(Self::NONE),
            [a, b, c, d] => NonZeroU32::new(u32::from_be_bytes([a, b, c, d])).map(|number| Self::Number(number.get())),
            _ => bytes.try_into().ok().map(Self::Secret),
        }
    }

    /// Whether only version 13 of the state machine and later ones know the tag.
    pub const fn is_secret(self) -> bool {
        matches!(self, Self::Secret(_))
    }
}

/// Identifies an awakeable: a signal of one invocation that any client with this ID can complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct AwakeableId {
    /// The invocation that waits for it.
    pub invocation: InvocationId,
    /// The run of that invocation.
    pub run: RunTag,
    /// The index of the signal. SDKs start at 17.
    pub signal: u32,
}

impl fmt::Display for AwakeableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owner = self.invocation.with_run(self.run);
        let bytes = [&owner[..], &self.signal.to_be_bytes()].concat();
        write!(f, "sign_1{}", BASE64.encode(bytes))
    }
}

impl FromStr for AwakeableId {
    type Err = IdError;

    /// Parses `sign_1…`. See [`LegacyAwakeableId`] for the older `prom_1…`.
    fn from_str(text: &str) -> Result<Self, IdError> {
        let body = strip_prefix(text, "sign")?;
        indexed(body).ok_or(IdError::WrongPrefix { expected: "sign" })
    }
}

/// The older format of an awakeable ID, which refers to a journal entry. Protocol versions with
/// such awakeables are not supported, so no invocation waits for one. Clients may still have such
/// an ID from before a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LegacyAwakeableId {
    /// The invocation that waited for it.
    pub invocation: InvocationId,
    /// The index in the journal.
    pub entry: u32,
}

impl FromStr for LegacyAwakeableId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let body = strip_prefix(text, "prom")?;
        let id = indexed(body).filter(|id| id.run == RunTag::NONE);
        let id = id.ok_or(IdError::BadLength { expected: 44, actual: text.len() })?;
        Ok(Self { invocation: id.invocation, entry: id.signal })
    }
}

/// Parses an invocation, an optional tag and a number in base64, the body of both formats of awakeable IDs.
fn indexed(body: &str) -> Option<AwakeableId> {
    let bytes = BASE64.decode(body).ok()?;
    let (owner, signal) = bytes.split_last_chunk()?;
    let (invocation, run) = owner.split_at_checked(InvocationId::LENGTH)?;
    Some(AwakeableId {
        invocation: InvocationId::from_bytes(invocation)?,
        run: RunTag::from_bytes(run)?,
        signal: u32::from_be_bytes(*signal),
    })
}

/// Identifies a queue of invocations with the same service, scope and limit key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueId {
    /// The partition key of the scope.
    pub partition_key: PartitionKey,
    /// Hash of service, scope and limit key.
    pub hash: u128,
}

impl QueueId {
    /// Size of the binary format.
    pub const LENGTH: usize = 24;

    /// The binary format: partition key (8 bytes, big-endian), then hash (16 bytes).
    pub fn to_bytes(&self) -> [u8; Self::LENGTH] {
        let mut bytes = [0; Self::LENGTH];
        bytes[..8].copy_from_slice(&self.partition_key.0.to_be_bytes());
        bytes[8..].copy_from_slice(&self.hash.to_be_bytes());
        bytes
    }

    /// Parses the binary format; `None` if the length is not [`Self::LENGTH`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (key, hash) = bytes.split_first_chunk::<8>()?;
        Some(Self {
            partition_key: PartitionKey(u64::from_be_bytes(*key)),
            hash: u128::from_be_bytes(hash.try_into().ok()?),
        })
    }
}

impl fmt::Display for QueueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::with_capacity(4 + U64_DIGITS + U128_DIGITS);
        text.push_str("vq_1");
        push_u64(&mut text, self.partition_key.0.to_be_bytes());
        push_u128(&mut text, self.hash.to_be_bytes());
        f.write_str(&text)
    }
}

impl fmt::Debug for QueueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for QueueId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let body = strip_prefix(text, "vq")?;
        check_length(text, body, U64_DIGITS + U128_DIGITS)?;
        let (key, hash) = body.split_at(U64_DIGITS);
        Ok(Self {
            partition_key: PartitionKey(u64::from_be_bytes(parse_u64(key)?)),
            hash: u128::from_be_bytes(parse_u128(hash)?),
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn text_formats_match_the_reference() {
        let id = InvocationId::new(
            PartitionKey(0x548a_e3cb_a540_55b3),
            0x382b_5037_81e3_1ba0_e27e_3e0b_9d8c_9e96u128.to_be_bytes(),
        );
        assert_eq!(id.to_string(), "inv_1foAirY4KKzi4AdiZi7sBPr9xJlHfu7v72");
        assert_eq!(id.to_string().parse::<InvocationId>(), Ok(id));
        let deployment = DeploymentId(0x01a1_fbd9_2856_42b1_6038_b1d0_c7a3_2c81);
        assert_eq!(deployment.to_string(), "dp_13VKpsomPgapzK5FgRnd4Jz");
        assert_eq!(deployment.to_string().parse::<DeploymentId>(), Ok(deployment));
    }

    #[test]
    fn awakeable_ids_contain_the_invocation_and_the_signal() {
        let text = "sign_1eaRiTPqek8UpHpn3cj0Z_A1CVeEonXbOAAAAEQ";
        let id: AwakeableId = text.parse().unwrap();
        assert_eq!(id.signal, 17);
        assert_eq!(id.invocation.partition_key(), PartitionKey(0x79a4_624c_fa9e_93c5));
        assert_eq!(id.to_string(), text);
    }

    #[test]
    fn the_secret_of_an_awakeable_stands_between_the_invocation_and_the_signal() {
        let old: AwakeableId = "sign_1eaRiTPqek8UpHpn3cj0Z_A1CVeEonXbOAAAAEQ".parse().unwrap();
        let id = AwakeableId { run: RunTag::Secret(*b"fourteen bytes"), ..old };
        assert_eq!(id.to_string(), "sign_1eaRiTPqek8UpHpn3cj0Z_A1CVeEonXbOZm91cnRlZW4gYnl0ZXMAAAAR");
        assert_eq!(id.invocation.with_run(id.run)[InvocationId::LENGTH..], *b"fourteen bytes");
    }

    #[test]
    fn a_part_of_a_secret_is_not_a_tag() {
        let lengths = (0..32).filter(|length| RunTag::from_bytes(&vec![1; *length]).is_some());
        assert_eq!(lengths.collect::<Vec<_>>(), [0, 4, RunTag::SECRET_LENGTH]);
        assert_eq!(RunTag::from_bytes(&[0; 4]), None);
    }

    #[test]
    fn errors_of_invalid_ids_name_the_cause() {
        let parse = |text: &str| text.parse::<InvocationId>().unwrap_err();
        assert_eq!(parse("invalid"), IdError::BadFormat);
        assert_eq!(parse("dp_1x"), IdError::WrongPrefix { expected: "inv" });
        assert_eq!(parse("foo_1x"), IdError::UnknownPrefix("foo".to_owned()));
        assert_eq!(parse("inv_").to_string(), "bad length");
        assert_eq!(parse("inv_2x"), IdError::UnknownVersion);
        assert_eq!(parse("inv_1abc"), IdError::BadLength { expected: 38, actual: 8 });
        assert_eq!(parse(&format!("inv_1{}", "-".repeat(33))), IdError::BadDigits);
        assert_eq!(parse(&format!("inv_1{}", "Z".repeat(33))), IdError::BadDigits);
    }

    proptest! {
        #[test]
        fn ids_survive_formatting_and_parsing(key: u64, uuid: u128, signal: u32, secret: [u8; 14]) {
            let id = InvocationId::new(PartitionKey(key), uuid.to_be_bytes());
            prop_assert_eq!(id.to_string().parse::<InvocationId>().unwrap(), id);
            prop_assert_eq!(InvocationId::from_bytes(&id.to_bytes()).unwrap(), id);
            for run in [RunTag::NONE, RunTag::Number(!signal), RunTag::Secret(secret)] {
                let awakeable = AwakeableId { invocation: id, run, signal };
                prop_assert_eq!(awakeable.to_string().parse::<AwakeableId>().unwrap(), awakeable);
            }
        }

        #[test]
        fn parsing_never_panics(text in "(inv|dp|sign|sub)?_?1?.{0,50}") {
            let _ = text.parse::<InvocationId>();
            let _ = text.parse::<AwakeableId>();
            let _ = text.parse::<DeploymentId>();
        }
    }
}
