//! The JSON file with one invocation. Start at [`Recording::to_export`].

use abide_types::RunTag;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::recording::Recording;
use crate::{MessageType, ProtocolVersion, RawEntry};

/// Format 2 adds `run`, format 3 `awakeable_owner`, and format 4 `secret`.
const FORMAT: u32 = 4;
/// The format of the last release. No invocation has a secret before the upgrade is finalized.
const FORMAT_WITHOUT_SECRET: u32 = 3;

/// Why a file is not an export.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// It has other fields, or is cut off.
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    /// A later version has written it.
    #[error("unsupported format {0}: upgrade this program")]
    Newer(u32),
    /// A field was changed.
    #[error("its {0} is damaged")]
    Damaged(&'static str),
}

#[derive(Serialize, Deserialize)]
struct Export {
    format: u32,
    id: String,
    /// The first four bytes of the run tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<u32>,
    /// The other bytes of a secret run tag, in Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    awakeable_owner: Option<String>,
    service: String,
    key: Option<String>,
    handler: String,
    protocol: u16,
    /// As text, because programs that read JSON round large numbers.
    random_seed: String,
    scope: Option<String>,
    limit_key: Option<String>,
    idempotency_key: Option<String>,
    journal: Vec<Entry>,
    /// The CRC-32C of the compact JSON with 0 in this field.
    checksum: u32,
    /// What a check needs besides the journal. The checksum leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    facts: Option<Value>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    /// For readers.
    kind: String,
    code: u16,
    /// The message in Base64.
    payload: String,
}

impl Export {
    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("strings, numbers and lists")
    }

    fn run_tag(&self) -> Option<RunTag> {
        let mut tag: Vec<u8> = self.run.into_iter().flat_map(u32::to_be_bytes).collect();
        if let Some(secret) = &self.secret {
            tag.extend(STANDARD.decode(secret).ok()?);
        }
        RunTag::from_bytes(&tag)
    }
}

impl Recording {
    /// The content of an export.
    pub fn to_export(&self) -> String {
        self.to_export_with(None)
    }

    /// The content of an export that also has `facts` about the invocation.
    pub fn to_export_with(&self, facts: Option<Value>) -> String {
        let entries = self.journal.iter().map(|entry| Entry {
            kind: entry.message_type().map_or("", MessageType::name).to_owned(),
            code: entry.ty,
            payload: STANDARD.encode(&entry.payload),
        });
        let tag = self.run.to_bytes();
        let run = tag.first_chunk().copied().map(u32::from_be_bytes);
        let secret = self.run.is_secret().then(|| STANDARD.encode(&tag[size_of::<u32>()..]));
        let awakeable_owner = Some(self.awakeable_owner).filter(|owner| *owner != self.id);
        let mut export = Export {
            format: if secret.is_some() { FORMAT } else { FORMAT_WITHOUT_SECRET },
            run,
            secret,
            awakeable_owner: awakeable_owner.map(|owner| owner.to_string()),
            id: self.id.to_string(),
            service: self.service.clone(),
            key: self.key.clone(),
            handler: self.handler.clone(),
            protocol: self.protocol.number(),
            random_seed: self.random_seed.to_string(),
            scope: self.scope.clone(),
            limit_key: self.limit_key.clone(),
            idempotency_key: self.idempotency_key.clone(),
            journal: entries.collect(),
            checksum: 0,
            facts: None,
        };
        export.checksum = crc32c::crc32c(export.to_json().as_bytes());
        export.facts = facts;
        export.to_json()
    }

    /// Reads an export, also if its JSON was formatted.
    pub fn from_export(json: &str) -> Result<Self, ExportError> {
        Self::from_export_with_facts(json).map(|(recording, _)| recording)
    }

    /// Reads an export, and its facts if it has any.
    pub fn from_export_with_facts(json: &str) -> Result<(Self, Option<Value>), ExportError> {
        let mut export: Export = serde_json::from_str(json)?;
        if export.format > FORMAT {
            return Err(ExportError::Newer(export.format));
        }
        let facts = export.facts.take();
        let checksum = std::mem::take(&mut export.checksum);
        if checksum != crc32c::crc32c(export.to_json().as_bytes()) {
            return Err(ExportError::Damaged("content"));
        }
        let entries = export.journal.iter().map(|entry| {
            let payload = STANDARD.decode(&entry.payload).ok()?.into();
            Some(RawEntry { ty: entry.code, payload })
        });
        let journal = entries.collect::<Option<Vec<_>>>();
        let has_input =
            |journal: &Vec<RawEntry>| journal.first().is_some_and(|entry| entry.ty == MessageType::Input.code());
        let parse = |id: &str| id.parse().map_err(|_| ExportError::Damaged("id"));
        let recording = Self {
            id: parse(&export.id)?,
            awakeable_owner: parse(export.awakeable_owner.as_ref().unwrap_or(&export.id))?,
            protocol: ProtocolVersion::from_number(export.protocol).ok_or(ExportError::Damaged("protocol"))?,
            random_seed: export.random_seed.parse().map_err(|_| ExportError::Damaged("seed"))?,
            journal: journal.filter(has_input).ok_or(ExportError::Damaged("journal"))?,
            run: export.run_tag().ok_or(ExportError::Damaged("run"))?,
            service: export.service,
            key: export.key,
            handler: export.handler,
            scope: export.scope,
            limit_key: export.limit_key,
            idempotency_key: export.idempotency_key,
        };
        Ok((recording, facts))
    }
}
