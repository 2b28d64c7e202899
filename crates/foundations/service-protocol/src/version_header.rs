//! The header in which a handler sees the code version of its invocation. Start at [`RawEntry::set_code_version`].
//!
//! An input is stored before its version is known, so only the copy that is sent or exported has the header. A handler
//! may pass all its headers to a call, which its SDK compares with the journal at each replay. The header therefore
//! always has the same position, and recorded calls keep it.

use abide_types::CodeVersion;

use crate::bounds::next_field;
use crate::entry::RawEntry;
use crate::headers::HeaderChange;
use crate::message_type::MessageType;
use crate::proto;

/// The field of an input that has its headers, and the field of a header that has its name.
const INPUT_HEADERS: u32 = 1;
const HEADER_NAME: u32 = 1;

impl RawEntry {
    /// Makes the version the last header of an input. The payload can end in the middle of its value.
    pub fn set_code_version(&mut self, version: CodeVersion) {
        if self.ty != MessageType::Input.code() {
            return;
        }
        // An input that an older release has accepted can have a client's header of this name. Some SDKs would show the
        // first of the two, and others the last.
        self.remove_code_version();
        let (headers, rest) = self.payload.split_at(end_of_headers(&self.payload));
        let header = proto::Header { key: CodeVersion::HEADER.to_owned(), value: version.to_string() };
        let mut field = Vec::new();
        prost::encoding::message::encode(INPUT_HEADERS, &header, &mut field);
        self.payload = [headers, &field, rest].concat().into();
    }

    /// Removes the header from an input, in any spelling. Allocates nothing if the input lacks it.
    pub fn remove_code_version(&mut self) {
        if self.ty != MessageType::Input.code() || !has_version(&self.payload) {
            return;
        }
        self.change_headers(
            |name, _| if is_version(name.as_bytes()) { HeaderChange::Remove } else { HeaderChange::Keep },
        );
    }
}

fn is_version(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(CodeVersion::HEADER.as_bytes())
}

fn has_version(input: &[u8]) -> bool {
    fields(input, INPUT_HEADERS).any(|header| fields(header, HEADER_NAME).next().is_some_and(is_version))
}

/// The contents of the complete fields with this number.
fn fields(mut message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    let all = std::iter::from_fn(move || next_field(&mut message).ok().flatten());
    all.filter(move |field| field.number == u64::from(number)).filter_map(|field| field.bytes)
}

/// The position after the headers with which an input begins.
fn end_of_headers(input: &[u8]) -> usize {
    let mut rest = input;
    let mut end = 0;
    while let Ok(Some(field)) = next_field(&mut rest)
        && field.number == u64::from(INPUT_HEADERS)
    {
        end = input.len() - rest.len();
    }
    end
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn owned(headers: &[(&str, &str)]) -> Vec<(String, String)> {
        headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn input(headers: &[(&str, &str)]) -> RawEntry {
        RawEntry::input(owned(headers), "x-abide-version".into())
    }

    fn with_version_2(mut entry: RawEntry) -> RawEntry {
        entry.set_code_version(CodeVersion::new(2).unwrap());
        entry
    }

    #[test]
    fn the_version_is_the_last_header_and_the_only_one_of_its_name() {
        assert_eq!(with_version_2(input(&[])), input(&[("x-abide-version", "2")]));
        let forged = input(&[("X-Abide-Version", "9"), ("a", "1"), ("x-abide-version", "8")]);
        assert_eq!(with_version_2(forged), input(&[("a", "1"), ("x-abide-version", "2")]));
    }

    #[test]
    fn the_version_precedes_a_value_that_was_cut_out() {
        let head = |headers| RawEntry::input_head(owned(headers), 1 << 20);
        assert_eq!(with_version_2(head(&[("a", "1")])), head(&[("a", "1"), ("x-abide-version", "2")]));
    }

    #[test]
    fn an_input_without_the_header_is_not_copied() {
        let original = input(&[("x-abide-versions", "1"), ("a", "x-abide-version")]);
        let mut entry = original.clone();
        entry.remove_code_version();
        assert_eq!(entry.payload.as_ptr(), original.payload.as_ptr());
    }
}
