//! How durations, addresses, replication and roles are written in the configuration.

use std::time::Duration;

pub use abide_input::ByteCount;
use serde::{Deserialize, Deserializer, Serializer, de};

/// For `#[serde(with)]` on a [`Duration`].
pub(crate) mod duration {
    use super::{Deserialize, Deserializer, Duration, Serializer, de};

    pub fn serialize<S: Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&abide_input::duration::format(*duration))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(from)?;
        abide_input::duration::explained(&text).map_err(de::Error::custom)
    }
}

/// For `#[serde(with)]` on an `Option<Duration>`.
pub(crate) mod duration_option {
    use super::{Deserializer, Duration, Serializer};

    pub fn serialize<S: Serializer>(duration: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
        match duration {
            Some(duration) => super::duration::serialize(duration, to),
            None => to.serialize_none(),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
        super::duration::deserialize(from).map(Some)
    }
}

/// For `#[serde(with)]` on a replication: a number, a table, or either of them as text.
pub(crate) mod replication {
    use std::collections::BTreeMap;

    use abide_types::ReplicationSpec;

    use super::{Deserialize, Deserializer, Serializer, de};

    #[derive(Deserialize)]
    #[serde(
        untagged,
        expecting = "invalid replication: use a number from 0 to 9 or a table such as {zone = 2, node = 3}"
    )]
    enum Source {
        Number(i64),
        Text(String),
        Table(BTreeMap<String, i64>),
    }

    pub fn serialize<S: Serializer>(spec: &ReplicationSpec, to: S) -> Result<S::Ok, S::Error> {
        if ReplicationSpec::of_quorum(spec.write_quorum) == Some(*spec) {
            to.serialize_u8(spec.write_quorum)
        } else {
            to.collect_str(spec)
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ReplicationSpec, D::Error> {
        let text = match Source::deserialize(from)? {
            Source::Number(number) => number.to_string(),
            Source::Text(text) => text,
            Source::Table(fields) => {
                let fields: Vec<String> =
                    fields.into_iter().map(|(name, number)| format!("{name}: {number}")).collect();
                format!("{{{}}}", fields.join(", "))
            }
        };
        text.parse().map_err(de::Error::custom)
    }
}

/// For `#[serde(with)]` on an optional IP address.
pub(crate) mod ip_option {
    use std::net::IpAddr;

    use super::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(ip: &Option<IpAddr>, to: S) -> Result<S::Ok, S::Error> {
        match ip {
            Some(ip) => to.collect_str(ip),
            None => to.serialize_none(),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<IpAddr>, D::Error> {
        let text = String::deserialize(from)?;
        let error = |_| format!("invalid IP address '{text}': use a format such as 0.0.0.0 or ::");
        text.parse().map(Some).map_err(error).map_err(de::Error::custom)
    }
}

/// For `#[serde(with)]` on a number of attempts, where `None` is `"unlimited"`.
pub(crate) mod attempts {
    use super::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(attempts: &Option<u32>, to: S) -> Result<S::Ok, S::Error> {
        match attempts {
            Some(attempts) => to.serialize_u32(*attempts),
            None => to.serialize_str("unlimited"),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
        match String::deserialize(from)?.to_ascii_lowercase().as_str() {
            "unlimited" => Ok(None),
            text => text.parse().map(Some).map_err(|_| {
                de::Error::custom(format!("invalid number of attempts '{text}': use a number or \"unlimited\""))
            }),
        }
    }
}

/// For `#[serde(with)]` on a list of roles.
pub(crate) mod roles {
    use abide_types::Role;

    use super::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(roles: &[Role], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(roles.iter().map(|role| role.name()))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Role>, D::Error> {
        let names = Vec::<String>::deserialize(from)?;
        let roles = names.iter().map(|name| name.parse());
        roles.collect::<Result<_, _>>().map_err(de::Error::custom)
    }
}
