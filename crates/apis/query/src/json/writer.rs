//! Writes JSON directly to a string.
//!
//! Payloads are shown as arrays of numbers. As a tree of values they would take thirty times their
//! size.

use core::fmt::NumBuffer;
use std::fmt::Write as _;
use std::sync::LazyLock;

/// Most objects fit into this size, and so need one allocation.
const USUAL_BYTES: usize = 1024;

/// Writes one JSON object.
pub(crate) struct Object<'a> {
    out: &'a mut String,
    is_first: bool,
}

impl<'a> Object<'a> {
    pub(crate) fn new(out: &'a mut String) -> Self {
        out.push('{');
        Self { out, is_first: true }
    }

    /// Starts a member. The caller must write its value next.
    pub(crate) fn member(&mut self, name: &str) -> &mut String {
        if !std::mem::take(&mut self.is_first) {
            self.out.push(',');
        }
        put_text(self.out, name);
        self.out.push(':');
        self.out
    }

    pub(crate) fn text(&mut self, name: &str, value: &str) -> &mut Self {
        put_text(self.member(name), value);
        self
    }

    pub(crate) fn number(&mut self, name: &str, value: impl Into<u64>) -> &mut Self {
        put_number(self.member(name), value.into());
        self
    }

    pub(crate) fn bytes(&mut self, name: &str, value: &[u8]) -> &mut Self {
        put_bytes(self.member(name), value);
        self
    }

    pub(crate) fn raw(&mut self, name: &str, value: &str) -> &mut Self {
        self.member(name).push_str(value);
        self
    }

    pub(crate) fn object(&mut self, name: &str, write: impl FnOnce(&mut Object<'_>)) -> &mut Self {
        let mut object = Object::new(self.member(name));
        write(&mut object);
        object.end();
        self
    }

    pub(crate) fn end(self) {
        self.out.push('}');
    }
}

/// Writes one object to a new string.
pub(crate) fn object(write: impl FnOnce(&mut Object<'_>)) -> String {
    let mut out = String::with_capacity(USUAL_BYTES);
    let mut object = Object::new(&mut out);
    write(&mut object);
    object.end();
    out
}

pub(crate) fn put_text(out: &mut String, text: &str) {
    out.push('"');
    if text.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        text.chars().for_each(|c| put_char(out, c));
    } else {
        out.push_str(text);
    }
    out.push('"');
}

fn put_char(out: &mut String, c: char) {
    match c {
        '"' => out.push_str("\\\""),
        '\\' => out.push_str("\\\\"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        c if c < ' ' => {
            // Writing to a string does not fail.
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        }
        c => out.push(c),
    }
}

fn put_number(out: &mut String, number: u64) {
    out.push_str(number.format_into(&mut NumBuffer::new()));
}

pub(crate) fn put_bytes(out: &mut String, bytes: &[u8]) {
    /// Each byte in decimal digits, followed by a comma.
    static NUMBERS: LazyLock<Vec<String>> = LazyLock::new(|| (0..=u8::MAX).map(|byte| format!("{byte},")).collect());
    let numbers = &*NUMBERS;
    out.reserve(4 * bytes.len() + 2);
    out.push('[');
    for number in bytes.iter().map(|byte| numbers[usize::from(*byte)].as_str()) {
        // A copy of a constant length needs no call.
        match number.len() {
            4 => out.push_str(&number[..4]),
            3 => out.push_str(&number[..3]),
            _ => out.push_str(&number[..2]),
        }
    }
    if !bytes.is_empty() {
        out.pop();
    }
    out.push(']');
}

pub(crate) fn put_list<T>(out: &mut String, items: impl IntoIterator<Item = T>, mut put: impl FnMut(&mut String, T)) {
    out.push('[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        put(out, item);
    }
    out.push(']');
}
