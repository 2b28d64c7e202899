//! Limits the number of fields in a message.
//!
//! An empty header takes two bytes on the wire and fifty in memory, so a payload within the size
//! limit could take gigabytes when decoded.

use crate::message_type::MessageType;

/// The maximum number of fields in a message, and in the failure or key list inside it.
pub(crate) const FIELDS_MAX: usize = 50_000;
/// The most state keys that an SDK can list in a message. The list itself and the name of the command are fields too.
pub const LISTED_STATE_KEYS_MAX: usize = FIELDS_MAX - 2;

/// Checks a payload of the given type. Returns the reason if it is invalid.
pub(crate) fn check(ty: MessageType, payload: &[u8]) -> Result<(), String> {
    // The member that can contain repeated fields, by message type.
    let nested = match ty {
        MessageType::Output | MessageType::ProposeRunCompletion => Some(15),
        MessageType::GetEagerStateKeys => Some(14),
        MessageType::CompletePromise | MessageType::CompleteAwakeable => Some(3),
        MessageType::SendSignal => Some(6),
        _ => None,
    };
    let mut left = FIELDS_MAX;
    let mut fields = payload;
    while let Some(field) = next_field(&mut fields)? {
        spend(&mut left)?;
        if let Some(mut inner) = field.bytes
            && Some(field.number) == nested
        {
            while next_field(&mut inner)?.is_some() {
                spend(&mut left)?;
            }
        }
    }
    Ok(())
}

fn spend(left: &mut usize) -> Result<(), String> {
    *left = left.checked_sub(1).ok_or_else(|| format!("more than {FIELDS_MAX} fields"))?;
    Ok(())
}

/// A field of a message.
pub(crate) struct Field<'a> {
    pub(crate) number: u64,
    /// The content, if the field is length-delimited.
    pub(crate) bytes: Option<&'a [u8]>,
}

/// Removes the first field from `rest`. `None` at the end.
pub(crate) fn next_field<'a>(rest: &mut &'a [u8]) -> Result<Option<Field<'a>>, String> {
    if rest.is_empty() {
        return Ok(None);
    }
    let tag = varint(rest)?;
    let bytes = match tag & 7 {
        0 => {
            varint(rest)?;
            None
        }
        1 => {
            take(rest, 8)?;
            None
        }
        2 => {
            let length = varint(rest)?;
            Some(take(rest, length)?)
        }
        5 => {
            take(rest, 4)?;
            None
        }
        kind => return Err(format!("invalid wire type {kind}")),
    };
    Ok(Some(Field { number: tag >> 3, bytes }))
}

fn take<'a>(rest: &mut &'a [u8], length: u64) -> Result<&'a [u8], String> {
    let (taken, after) = usize::try_from(length)
        .ok()
        .and_then(|length| rest.split_at_checked(length))
        .ok_or("a field is longer than its message")?;
    *rest = after;
    Ok(taken)
}

fn varint(rest: &mut &[u8]) -> Result<u64, String> {
    prost::encoding::decode_varint(rest).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_empty_fields_are_rejected() {
        let headers = [0x22, 0x00].repeat(FIELDS_MAX + 1);
        assert!(check(MessageType::Call, &headers).is_err());
        assert!(check(MessageType::Call, &headers[2..]).is_ok());
    }

    #[test]
    fn too_many_empty_fields_in_a_failure_are_rejected() {
        let metadata = [0x1a, 0x00].repeat(FIELDS_MAX);
        let mut payload = vec![0x7a];
        prost::encoding::encode_varint(metadata.len() as u64, &mut payload);
        payload.extend(metadata);
        assert!(check(MessageType::Output, &payload).is_err());
        assert!(check(MessageType::SetState, &payload).is_ok());
    }

    #[test]
    fn large_values_are_accepted() {
        let mut payload = vec![0x72];
        prost::encoding::encode_varint(1_000_000, &mut payload);
        payload.extend(vec![0; 1_000_000]);
        assert!(check(MessageType::Output, &payload).is_ok());
    }
}
