//! Decodes the part of an invocation's row that most queries need. Start at [`Invocation::merge_brief`].

use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use prost::{DecodeError, Message as _};

use crate::proto::Invocation;

/// The tags of `target`, `pinned` and `concurrency_scope`.
const KEPT: [u32; 3] = [1, 10, 23];

impl Invocation {
    /// Decodes only the numbers, flags and times of a row, with its target, deployment and scope. The other fields cost
    /// most of the time, because each needs memory of its own.
    ///
    /// # Errors
    /// The row is damaged.
    pub fn merge_brief(&mut self, mut row: &[u8]) -> Result<(), DecodeError> {
        while !row.is_empty() {
            let (tag, wire_type) = decode_key(&mut row)?;
            if wire_type != WireType::LengthDelimited || KEPT.contains(&tag) {
                self.merge_field(tag, wire_type, &mut row, DecodeContext::default())?;
            } else {
                skip_field(wire_type, tag, &mut row, DecodeContext::default())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::proto::{Pinned, Target};

    #[test]
    fn a_brief_row_has_the_numbers_the_target_the_deployment_and_the_scope() {
        let expected = Invocation {
            target: Some(Target { service: "Shop".into(), ..Target::default() }),
            pinned: Some(Pinned { deployment: "id".into(), protocol: 7, code_version: 2 }),
            concurrency_scope: Some(Box::default()),
            completed_at: 5,
            run: 9,
            ..Invocation::default()
        };
        let whole = Invocation { idempotency_key: Some("key".into()), client: "web".into(), ..expected.clone() };
        let mut brief = Invocation::default();
        brief.merge_brief(&whole.encode_to_vec()).unwrap();
        assert_eq!(brief, expected);
    }
}
