//! The code versions that a registration assigns or expects. Start at [`WantedVersions::apply`].
//!
//! A registration *assigns* versions to services whose SDK cannot declare metadata, or to return to a lower version
//! without a deploy. It *expects* versions to tell a new process from an old one that still answers at the address.

use std::collections::BTreeMap;

use abide_admin_types::deployments::ALL_SERVICES;
use abide_input::text::excerpt;
use abide_schema::{Deployment, declared_version};
use abide_service_protocol::manifest::Manifest;
use abide_types::CodeVersion;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::error::AdminError;

/// The services of an endpoint with their versions.
type Offered = BTreeMap<String, Option<CodeVersion>>;

/// What a request says about code versions.
pub(super) struct WantedVersions {
    pub(super) assigned: Versions,
    pub(super) expected: Versions,
}

impl WantedVersions {
    pub(super) fn is_empty(&self) -> bool {
        self.assigned.0.is_empty() && self.expected.0.is_empty()
    }

    /// Checks that discovered services declare the expected versions, and writes the assigned ones into their metadata.
    pub(super) fn apply(&self, manifest: &mut Manifest) -> Result<(), AdminError> {
        if self.is_empty() {
            return Ok(());
        }
        let mut offered = Offered::new();
        for service in &manifest.services {
            offered.insert(service.name.clone(), declared_version(service)?);
        }
        self.expected.compare(&offered).map_err(AdminError::UnexpectedCodeVersion)?;
        let invalid = |reason| AdminError::Field { field: "code_versions", reason };
        let assigned = self.assigned.by_service(&offered).map_err(invalid)?;
        for service in &mut manifest.services {
            let name = &service.name;
            let Some(version) = assigned.get(name) else { continue };
            if let Some(declared) = offered[name].filter(|declared| declared < version) {
                return Err(invalid(format!(
                    "the code of {name} declares version {declared}, so it cannot get {version}"
                )));
            }
            service.metadata.insert(CodeVersion::METADATA_KEY.to_owned(), version.to_string());
        }
        Ok(())
    }

    /// Fails unless a deployment that stays unchanged has the wanted versions. A pipeline that forgets `force` would
    /// otherwise succeed without switching to its new version.
    pub(super) fn check_unchanged(&self, known: &Deployment) -> Result<(), AdminError> {
        let wanted = if self.assigned.0.is_empty() { &self.expected } else { &self.assigned };
        let offered = known.services.iter().map(|(name, service)| (name.clone(), service.code_version()));
        wanted.compare(&offered.collect()).map_err(|difference| {
            let reason = format!("the address is registered already, and {difference}; use `--force` to replace it");
            AdminError::Field { field: "force", reason }
        })
    }
}

/// Versions by the name of a service, or by [`ALL_SERVICES`].
#[derive(Default)]
pub(super) struct Versions(BTreeMap<String, CodeVersion>);

impl Versions {
    /// Describes the first service that has another version. A service without a version matches 1, as in handlers.
    fn compare(&self, offered: &Offered) -> Result<(), String> {
        for (name, wanted) in self.by_service(offered)? {
            let found = offered[&name];
            if found.map_or(1, CodeVersion::get) != wanted.get() {
                let found = found.map_or("no code version".to_owned(), |found| format!("code version {found}"));
                return Err(format!("{name} has {found}, but {wanted} is expected"));
            }
        }
        Ok(())
    }

    /// Replaces [`ALL_SERVICES`] by names. Fails for a name that the endpoint lacks.
    ///
    /// An endpoint often has versions for only some of its services. The others are then not meant.
    fn by_service(&self, offered: &Offered) -> Result<BTreeMap<String, CodeVersion>, String> {
        let mut named = self.0.clone();
        let for_all = named.remove(ALL_SERVICES);
        if let Some(unknown) = named.keys().find(|name| !offered.contains_key(*name)) {
            let known: Vec<_> = offered.keys().map(String::as_str).collect();
            return Err(format!("'{}' is not among the services {}", excerpt(unknown), known.join(", ")));
        }
        let Some(for_all) = for_all else { return Ok(named) };
        let mut others: Vec<_> = offered.iter().filter(|(name, _)| !named.contains_key(*name)).collect();
        if others.iter().any(|(_, version)| version.is_some()) {
            others.retain(|(_, version)| version.is_some());
        }
        named.extend(others.into_iter().map(|(name, _)| (name.clone(), for_all)));
        Ok(named)
    }
}

/// Accepts numbers in quotes too, like the other fields of the API.
impl<'de> Deserialize<'de> for Versions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut versions = BTreeMap::new();
        for (service, value) in BTreeMap::<String, Value>::deserialize(deserializer)? {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let number: u32 = abide_input::number::positive(&text)
                .map_err(|hint| D::Error::custom(format!("invalid code version '{}': {hint}", excerpt(&text))))?;
            versions.insert(service, CodeVersion::new(number).expect("the number is positive"));
        }
        Ok(Self(versions))
    }
}
