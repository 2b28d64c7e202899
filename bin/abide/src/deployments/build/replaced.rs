//! The deployments that a build would replace, and what they would lose. Start at [`Replaced::load`].

use std::collections::{BTreeMap, BTreeSet};

use abide_admin_types::deployments::DetailedDeploymentResponse;
use abide_admin_types::invocations::SummarizedInvocation;
use abide_admin_types::services::ServiceMetadata;
use abide_admin_types::traffic::DeploymentTraffic;
use abide_service_protocol::manifest::{Manifest, ServiceManifest};
use abide_terminal::note;
use abide_types::CodeVersion;
use reqwest::Method;

use crate::deployments::traffic::Shares;
use crate::failure::Failure;
use crate::server::{Server, route};

/// The replaced deployments.
pub(super) struct Replaced {
    ids: BTreeSet<String>,
    /// The names of their services and of those of the build.
    service_names: BTreeSet<String>,
    /// Their services that get new invocations.
    current: Vec<ServiceMetadata>,
    /// The services of the build that have no known deployment. A tenant's token sees their invocations all the same.
    without_deployment: BTreeSet<String>,
}

impl Replaced {
    /// Reads the deployment `from`, or else those that get the new invocations of the build's services.
    pub(super) async fn load(
        server: &Server,
        traffic: &Shares,
        build: &Manifest,
        from: Option<&str>,
    ) -> Result<Self, Failure> {
        let mut replaced = Self {
            // That deployment can have been deleted.
            ids: from.into_iter().map(str::to_owned).collect(),
            service_names: build.services.iter().map(|service| service.name.clone()).collect(),
            current: Vec::new(),
            without_deployment: BTreeSet::new(),
        };
        for deployment in traffic.all() {
            let is_replaced = match from {
                Some(id) => deployment.id == id,
                None => build.services.iter().any(|service| serves(deployment, &service.name)),
            };
            if is_replaced {
                replaced.add(server, deployment).await?;
            }
        }
        for service in &build.services {
            if !traffic.all().iter().any(|deployment| serves(deployment, &service.name)) {
                replaced.without_deployment.insert(service.name.clone());
            }
        }
        if replaced.ids.is_empty() {
            note!(
                "warning: none of the build's services is registered, or your token does not cover all their handlers and scopes; \
                 if it replaces other services, name their URL with `--from`"
            );
        }
        Ok(replaced)
    }

    async fn add(&mut self, server: &Server, deployment: &DeploymentTraffic) -> Result<(), Failure> {
        note!("the build would replace {} ({})", deployment.address, deployment.id);
        let path = route(&["deployments", &deployment.id]);
        let DetailedDeploymentResponse { services, .. } = server.persistently(Method::GET, &path, None).await?;
        self.ids.insert(deployment.id.clone());
        self.service_names.extend(services.iter().map(|service| service.name.clone()));
        self.current.extend(services.into_iter().filter(|service| serves(deployment, &service.name)));
        Ok(())
    }

    pub(super) fn service_names(&self) -> BTreeSet<String> {
        self.service_names.clone()
    }

    /// Whether an invocation may have begun on one of the deployments, or will begin there.
    pub(super) fn runs(&self, invocation: &SummarizedInvocation) -> bool {
        if self.without_deployment.contains(&invocation.service) {
            return true;
        }
        match &invocation.deployment {
            Some(pinned) => self.ids.contains(pinned),
            None => {
                let services = self.current.iter().filter(|service| service.name == invocation.service);
                services.flat_map(|service| &service.handlers).any(|handler| handler.name == invocation.handler)
            }
        }
    }

    /// Warns of dropped handlers and of versions that fall. Fails for a version that the registration would refuse,
    /// which would otherwise show only after the rollout.
    pub(super) fn compare_with(&self, build: &Manifest) -> Result<(), Failure> {
        build.services.iter().try_for_each(check_version)?;
        let mut dropped = BTreeSet::new();
        for registered in &self.current {
            let name = &registered.name;
            let built = build.services.iter().find(|service| service.name == *name);
            for handler in &registered.handlers {
                if !built.is_some_and(|built| built.handlers.iter().any(|kept| kept.name == handler.name)) {
                    dropped.insert(format!("{name}/{}", handler.name));
                }
            }
            let old = version_in(&registered.metadata);
            if let Some(new) = built.map(|built| version_in(&built.metadata)).filter(|new| *new < old) {
                note!("warning: the build lowers the version of {name} from {old} to {new}");
            }
        }
        if !dropped.is_empty() {
            note!("warning: the build drops these handlers: {}", Vec::from_iter(dropped).join(", "));
        }
        Ok(())
    }
}

fn serves(deployment: &DeploymentTraffic, name: &str) -> bool {
    deployment.services.iter().any(|service| service.name == name && service.percent > 0)
}

/// A service without a version has 1.
fn version_in(metadata: &BTreeMap<String, String>) -> u32 {
    let declared = metadata.get(CodeVersion::METADATA_KEY).and_then(|text| text.parse().ok());
    declared.map_or(1, CodeVersion::get)
}

fn check_version(service: &ServiceManifest) -> Result<(), Failure> {
    match service.metadata.get(CodeVersion::METADATA_KEY).map(|text| text.parse::<CodeVersion>()) {
        Some(Err(error)) => Err(Failure::Negative {
            message: format!("the registration would refuse {}: {error}", service.name),
            hint: Some(format!("correct `{}` in the metadata of the service", CodeVersion::METADATA_KEY)),
        }),
        Some(Ok(_)) | None => Ok(()),
    }
}
