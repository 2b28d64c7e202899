//! The layout since format 5, which has each distinct handler and service once.
//!
//! The document has a list of handlers and a list of services. A service names its handlers by their positions, and a
//! deployment its services. For example, a release that changes one of 120 handlers adds that handler, its service and
//! the deployment. Each write builds both lists again, so a definition disappears with its last deployment.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::definitions::{HandlerDoc, ServiceDoc};
use super::error::DocumentError;
use crate::deployment::{Handler, ServiceDefinition, ServiceRevision};

/// The position of a service's definition, and its revision in one deployment.
#[derive(Serialize, Deserialize)]
pub(super) struct Reference(usize, u32);

/// Collects the definitions of one document.
pub(super) struct Writer<'a> {
    pub(super) handlers: List<'a, Handler>,
    pub(super) services: List<'a, ServiceDefinition>,
}

impl<'a> Writer<'a> {
    pub(super) fn new() -> Self {
        Self { handlers: List::new(), services: List::new() }
    }

    pub(super) fn service(&mut self, service: &'a ServiceRevision) -> Reference {
        let write_handler = |handler| self.handlers.position(handler, HandlerDoc::from);
        let position = self.services.position(service, |definition| ServiceDoc::new(definition, write_handler));
        Reference(position, service.revision)
    }
}

/// Distinct definitions, in the order of their first use.
pub(super) struct List<'a, T> {
    pub(super) texts: Vec<Box<RawValue>>,
    by_text: BTreeMap<String, usize>,
    /// Saves encoding a definition for each of the deployments that share it in memory.
    by_address: BTreeMap<*const T, usize>,
    /// An address identifies a definition only while that is borrowed.
    definitions: PhantomData<&'a T>,
}

impl<'a, T> List<'a, T> {
    fn new() -> Self {
        Self { texts: Vec::new(), by_text: BTreeMap::new(), by_address: BTreeMap::new(), definitions: PhantomData }
    }

    /// Returns the position of a definition, which is added unless the list has an equal one.
    fn position<D: Serialize>(&mut self, definition: &'a T, write: impl FnOnce(&'a T) -> D) -> usize {
        *self.by_address.entry(std::ptr::from_ref(definition)).or_insert_with(|| {
            let text = to_raw_value(&write(definition)).expect("strings, numbers and maps with string keys");
            *self.by_text.entry(text.get().to_owned()).or_insert_with(|| {
                self.texts.push(text);
                self.texts.len() - 1
            })
        })
    }
}

/// Resolves the references of one document.
pub(super) struct Reader {
    services: Vec<Arc<ServiceDefinition>>,
}

impl Reader {
    pub(super) fn new(handlers: Vec<HandlerDoc>, services: Vec<ServiceDoc<usize>>) -> Result<Self, DocumentError> {
        let handlers = handlers.into_iter().map(|doc| Handler::try_from(doc).map(Arc::new));
        let handlers: Vec<_> = handlers.collect::<Result<_, _>>()?;
        let handler_at = |position| definition_at(&handlers, position, "reference to a handler");
        let services = services.into_iter().map(|doc| doc.read(handler_at).map(Arc::new));
        Ok(Self { services: services.collect::<Result<_, _>>()? })
    }

    pub(super) fn service(&self, Reference(position, revision): Reference) -> Result<ServiceRevision, DocumentError> {
        let definition = definition_at(&self.services, position, "reference to a service")?;
        Ok(ServiceRevision::new(revision, definition))
    }
}

fn definition_at<T>(list: &[Arc<T>], position: usize, field: &'static str) -> Result<Arc<T>, DocumentError> {
    list.get(position).cloned().ok_or_else(|| DocumentError::BadValue { field, value: position.to_string() })
}
