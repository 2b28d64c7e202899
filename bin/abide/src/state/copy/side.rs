//! The state of one service in one server. Reads use only the SQL that Restate and Abide share. Start at [`Side`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::listing::{Batch, Id, Listing, Size};
use crate::cli::Target;
use crate::failure::Failure;
use crate::server::{Server, Spool, hexadecimal, parameters, quote, retry, route};
use crate::state::values::{ABSENT, Object};

/// The version of a state without entries: the SHA-256 hash of no bytes.
const EMPTY_VERSION: &str = "47DEQpj8HBSa-_TImW-5JCeuQeRkm5NMpJWZG3hSuFU";
/// The JSON of the entries in one request. Both servers accept 2 MiB.
const JSON_BYTES_MAX: usize = 2_000_000;
/// Entries of a large object that are written concurrently.
const UPLOADS_MAX: usize = 16;

/// An empty entry that marks an object while its entries arrive in several requests. Without it, an interrupted copy
/// would look like an object from which a handler has deleted entries.
const INCOMPLETE: &str = "abide-incomplete-copy";
/// What each entry adds to the size of an object, so that empty values also fill a batch.
const ENTRY_BYTES: u64 = 64;

/// The state of an object.
pub(super) type Entries = BTreeMap<String, Bytes>;

/// How to treat the state that an object has.
#[derive(Clone, Copy)]
pub(super) enum Write {
    /// The server drops the change unless the object is still empty.
    Create,
    Replace,
}

/// The source or the target of a copy.
pub(super) struct Side<'a> {
    server: Server,
    service: &'a str,
    /// The id of the service's deployment, which differs between clusters.
    pub(super) deployment: Value,
    pub(super) is_workflow: bool,
    /// Restate 1.6 has no scopes.
    has_scopes: bool,
}

impl<'a> Side<'a> {
    /// Fails unless the server knows the service.
    pub(super) async fn open(target: &Target, service: &'a str) -> Result<Self, Failure> {
        let server = Server::new(target)?;
        let described: Value = server.get(&route(&["services", service])).await?;
        let query =
            "select column_name from information_schema.columns where table_name = 'state' and column_name = 'scope'";
        let has_scopes = !retry(|| server.rows::<Value>(query)).await?.is_empty();
        let is_workflow = described["ty"] == "Workflow";
        Ok(Self { server, service, deployment: described["deployment_id"].clone(), is_workflow, has_scopes })
    }

    pub(super) fn object<'b>(&'b self, id: &'b Id) -> Object<'b> {
        Object { scope: id.scope.as_deref(), service: self.service, key: &id.key }
    }

    /// The number of invocations of the service that meet a condition.
    pub(super) async fn invocations(&self, condition: &str) -> Result<usize, Failure> {
        let service = quote(self.service);
        self.server.count(&format!("sys_invocation_status where target_service_name = {service} and {condition}")).await
    }

    pub(super) async fn list(&self) -> Result<Listing, Failure> {
        Listing::new(Spool::of(&self.server, &(self.sizes_query("true") + " order by scope")).await?)
    }

    /// The objects of the batch that have no state here.
    pub(super) async fn absent(&self, batch: &Batch) -> Result<Vec<Id>, Failure> {
        let sizes = self.sizes(batch).await?;
        Ok(batch.keys().filter(|id| !sizes.contains_key(*id)).cloned().collect())
    }

    /// Like [`Self::read`], but does not load a state that is larger than the batch says. Such a state is `None`.
    pub(super) async fn read_at_most(&self, batch: &Batch) -> Result<BTreeMap<Id, Option<Entries>>, Failure> {
        let sizes = self.sizes(batch).await?.into_iter();
        let mark = INCOMPLETE.len() as u64 + ENTRY_BYTES;
        let is_small = |(id, size): &(Id, u64)| batch.get(id).is_some_and(|wanted| *size <= wanted + mark);
        let (small, large): (Batch, Batch) = sizes.partition(is_small);
        let small = self.read(&small).await?.into_iter().map(|(id, entries)| (id, Some(entries)));
        Ok(small.chain(large.into_keys().map(|id| (id, None))).collect())
    }

    pub(super) async fn read(&self, batch: &Batch) -> Result<BTreeMap<Id, Entries>, Failure> {
        #[derive(Deserialize)]
        struct Row {
            scope: Option<String>,
            service_key: String,
            key: String,
            #[serde(deserialize_with = "hexadecimal")]
            value: Bytes,
        }
        let mut states = BTreeMap::<Id, Entries>::new();
        if batch.is_empty() {
            return Ok(states);
        }
        let service = quote(self.service);
        let objects = condition(batch);
        let table = self.table();
        let query =
            format!("select scope, service_key, key, value from {table} where service_name = {service} and {objects}");
        for row in retry(|| self.server.rows::<Row>(&query)).await? {
            states.entry(Id { scope: row.scope, key: row.service_key }).or_default().insert(row.key, row.value);
        }
        Ok(states)
    }

    /// Writes the [`first_part`] in one request, and each other entry in its own.
    pub(super) async fn write(&self, id: &Id, entries: &Entries, method: Write) -> Result<(), Failure> {
        #[derive(Serialize)]
        struct Change<'a> {
            scope: Option<&'a str>,
            object_key: &'a str,
            version: Option<&'a str>,
            new_state: &'a BTreeMap<&'a str, &'a [u8]>,
        }
        let object = self.object(id);
        let mut first = first_part(entries);
        let rest: Vec<_> = entries.iter().filter(|(name, _)| !first.contains_key(name.as_str())).collect();
        if object.scope.is_some() && !self.has_scopes {
            return Err(Failure::Negative {
                message: "the target has no scopes".to_owned(),
                hint: Some("upgrade the target".to_owned()),
            });
        }
        for (name, _) in &rest {
            object.path(name, None)?;
        }
        if !rest.is_empty() {
            // Restate has no routes for entries. It must not lose a state that it cannot receive in full.
            let query = parameters(&[("scope", object.scope), ("limit", Some("1")), ("value_bytes", Some("0"))]);
            let path = route(&["api", "v1", "state-entries", self.service, "any"]) + &query;
            let probe = retry(|| self.server.admin(Method::GET, &path, None)).await;
            probe.map_err(|failure| failure.advise(404, "copy objects of more than 500 kB only to Abide"))?;
            first.insert(INCOMPLETE, &[]);
        }
        let version = matches!(method, Write::Create).then_some(EMPTY_VERSION);
        let change = Change { scope: object.scope, object_key: object.key, version, new_state: &first };
        let path = route(&["services", self.service, "state"]);
        retry(|| self.server.admin_with(Method::POST, &path, Some(&change))).await?;
        if rest.is_empty() {
            return Ok(());
        }
        let uploads: Vec<_> = rest.into_iter().map(|(name, value)| self.upload(object, name, value)).collect();
        stream::iter(uploads).buffer_unordered(UPLOADS_MAX).try_collect::<()>().await?;
        let mark = object.path(INCOMPLETE, None)?;
        retry(|| self.server.admin(Method::DELETE, &mark, None)).await?;
        Ok(())
    }

    async fn upload(&self, object: Object<'_>, name: &str, value: &Bytes) -> Result<(), Failure> {
        let path = object.path(name, Some(ABSENT))?;
        match retry(|| self.server.transfer(Method::PUT, &path, |request| request.body(value.clone()))).await {
            // With 409, the entry exists. The final comparison checks its value.
            Err(failure) if !failure.has_status(409) => {
                Err(failure.advise(413, "raise `networking.message-size-limit`, and the limit of a proxy"))
            }
            _ => Ok(()),
        }
    }

    async fn sizes(&self, batch: &Batch) -> Result<Batch, Failure> {
        let query = self.sizes_query(&condition(batch));
        let rows: Vec<Size> = retry(|| self.server.rows(&query)).await?;
        Ok(rows.into_iter().map(|row| (Id { scope: row.scope, key: row.service_key }, row.bytes)).collect())
    }

    fn table(&self) -> &'static str {
        if self.has_scopes { "state" } else { "(select *, cast(null as varchar) as scope from state)" }
    }

    fn sizes_query(&self, condition: &str) -> String {
        format!(
            "select scope, service_key, sum(cast(value_length + key_length as bigint) + {ENTRY_BYTES}) as bytes from {} \
             where service_name = {} and {condition} group by scope, service_key",
            self.table(),
            quote(self.service)
        )
    }
}

/// Whether [`Side::write`] has stopped between two requests, and writing `wanted` again would lose nothing.
pub(super) fn is_interrupted(found: &Entries, wanted: &Entries) -> bool {
    found.contains_key(INCOMPLETE)
        && found.iter().all(|(name, value)| name == INCOMPLETE || wanted.get(name) == Some(value))
}

/// The entries that fit into one request. A byte takes up to four characters in a value, and six in a name.
fn first_part(entries: &Entries) -> BTreeMap<&str, &[u8]> {
    let mut part = BTreeMap::new();
    let mut room = JSON_BYTES_MAX;
    for (name, value) in entries {
        if let Some(left) = room.checked_sub(6 * (name.len() + 1) + 4 * value.len()) {
            room = left;
            part.insert(name.as_str(), &value[..]);
        }
    }
    part
}

/// Selects exactly the objects of a batch, in a form for which both servers avoid a full scan.
fn condition(batch: &Batch) -> String {
    let list = |text: fn(&Id) -> Option<String>| {
        let texts: BTreeSet<String> = batch.keys().filter_map(text).collect();
        texts.iter().map(|text| quote(text)).collect::<Vec<_>>().join(",")
    };
    let scopes = list(|id| id.scope.clone());
    let keys = list(|id| Some(id.key.clone()));
    if scopes.is_empty() {
        return format!("scope is null and service_key in ({keys})");
    }
    let pairs = list(|id| Some(format!("{}/{}", id.scope.as_ref()?, id.key)));
    format!("scope in ({scopes}) and service_key in ({keys}) and concat(scope, '/', service_key) in ({pairs})")
}
