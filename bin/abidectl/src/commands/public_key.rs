//! `abidectl access public-key`: prints the public part of a signing key, which services need before nodes use the key.

use std::io;
use std::path::Path;

use abide_terminal::json_lines;
use rcgen::{KeyPair, PKCS_ED25519};
use serde_json::json;

use crate::failure::Failure;

pub(crate) fn run(path: &Path, json: bool) -> Result<String, Failure> {
    let public_key = read(path).map_err(|source| Failure::File { action: "read", path: path.to_owned(), source })?;
    Ok(if json { json_lines([json!({ "public_key": public_key })]) } else { public_key + "\n" })
}

fn read(path: &Path) -> io::Result<String> {
    let key = KeyPair::from_pem(&abide_input::text::read(path)?).ok();
    let key = key.filter(|key| key.is_compatible(&PKCS_ED25519));
    let key = key.ok_or_else(|| io::Error::other("it contains no private Ed25519 key in PEM format"))?;
    Ok(format!("publickeyv1_{}", bs58::encode(key.public_key_raw()).into_string()))
}
