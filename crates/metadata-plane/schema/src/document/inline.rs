//! The layout of the formats 1 to 4, in which each deployment contains its services and handlers.
//!
//! Releases up to 0.8.0 can have stored it. The text repeats equal definitions, but [`Reader`] shares them in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::Error as _;
use serde_json::value::RawValue;

use super::definitions::{HandlerDoc, ServiceDoc};
use super::error::DocumentError;
use crate::deployment::{Handler, ServiceDefinition, ServiceRevision};

/// Reads the services of one document.
#[derive(Default)]
pub(super) struct Reader<'a> {
    /// The handlers that were read, by their text.
    handlers: BTreeMap<&'a str, Arc<Handler>>,
    /// The last definition of each service.
    services: BTreeMap<String, Arc<ServiceDefinition>>,
}

impl<'a> Reader<'a> {
    pub(super) fn service(&mut self, doc: ServiceDoc<&'a RawValue>) -> Result<ServiceRevision, DocumentError> {
        let revision = doc.revision.ok_or_else(|| serde_json::Error::missing_field("revision"))?;
        let definition = Arc::new(doc.read(|text| self.handler(text.get()))?);
        let last = self.services.entry(definition.name.clone()).or_insert_with(|| Arc::clone(&definition));
        if *last != definition {
            *last = definition;
        }
        Ok(ServiceRevision::new(revision, Arc::clone(last)))
    }

    fn handler(&mut self, text: &'a str) -> Result<Arc<Handler>, DocumentError> {
        if let Some(known) = self.handlers.get(text) {
            return Ok(Arc::clone(known));
        }
        let doc: HandlerDoc = serde_json::from_str(text)?;
        let handler = Arc::new(Handler::try_from(doc)?);
        self.handlers.insert(text, Arc::clone(&handler));
        Ok(handler)
    }
}
