//! Reduces an error message to its *cause*, which is the same for messages that differ only in ids and numbers. For
//! example, "order 12 not found" becomes "order * not found". Start at [`cause_of`].
//!
//! The keys of tallies depend on the cause, so any change to these rules needs a new version of the state machine.

/// The maximum length of a cause in characters. The rest is cut off.
pub const CAUSE_CHARS_MAX: usize = 200;

/// The first line of a message, with `*` for each id, number or list of them.
pub fn cause_of(message: &str) -> String {
    let mut rest = message.trim().lines().next().unwrap_or_default();
    let mut cause = String::new();
    // The length of `cause` after its last `*`, as long as only separators have followed. A further value then merges
    // into that `*`.
    let mut after_value = None;
    while let Some(first) = rest.chars().next() {
        let word = word_length(rest);
        let (piece, following) = rest.split_at(word.max(first.len_utf8()));
        rest = following;
        if word > 0 && is_value(piece) {
            match after_value {
                Some(end) => cause.truncate(end),
                None => cause.push('*'),
            }
            after_value = Some(cause.len());
        } else {
            cause.push_str(piece);
            after_value = after_value.filter(|_| " .,:/+=".contains(first));
        }
    }
    cause.chars().take(CAUSE_CHARS_MAX).collect()
}

/// Returns the length of the word at the start of `text`. Only ASCII forms words, because other scripts may have no
/// spaces around a number.
fn word_length(text: &str) -> usize {
    let length = |more: &str| {
        let is_end = |c: char| !c.is_ascii_alphanumeric() && !more.contains(c);
        text.find(is_end).unwrap_or(text.len())
    };
    // The part of an email address before the `@` has at most 64 bytes.
    let is_local = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-.+".contains(byte);
    let local = text.as_bytes().iter().take(64).take_while(is_local).count();
    if local > 0 && text[local..].starts_with('@') { length("_-.+@") } else { length("_-") }
}

/// Whether a word is a number, an id or an email address. A random id can lack digits. Long words therefore also count
/// if they are hexadecimal, or mix upper and lower case more than a name does.
fn is_value(word: &str) -> bool {
    let count = |is_kind: fn(&u8) -> bool| word.bytes().filter(is_kind).count();
    let upper = count(u8::is_ascii_uppercase);
    let lower = count(u8::is_ascii_lowercase);
    word.contains(|c: char| c.is_ascii_digit() || c == '@')
        || word.len() >= 8 && count(u8::is_ascii_hexdigit) == word.len()
        || word.len() >= 14 && word.len() <= 4 * upper.min(lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_numbers_are_left_out() {
        for (message, cause) in [
            ("order 12 not found", "order * not found"),
            ("order ord-a7 not found\n at line", "order * not found"),
            ("\n no 'cus_NffrFeUfNVqHib'", "no '*'"),
            ("commit deadbeef", "commit *"),
            ("0b0e6e0a-adea-4bfe-9c3d-abcdefabcdef is gone", "* is gone"),
            ("balance -1,200.50 < 3", "balance * < *"),
            ("at 2026-12-28T10:00:00.5+01:00: late", "at *: late"),
            ("items [1, 2, 3] and [4]", "items [*] and [*]"),
            ("refused by 10.0.0.1:5432", "refused by *"),
            ("GET http://shop/orders/7", "GET http://shop/orders/*"),
            ("cannot mail ann.lee+x@example.com", "cannot mail *"),
            ("订单123失败", "订单*失败"),
            ("", ""),
        ] {
            assert_eq!(cause_of(message), cause, "{message}");
        }
    }

    #[test]
    fn names_are_kept() {
        for message in [
            "Cannot read properties of undefined (reading 'total')",
            "NullPointerException in PaymentGatewayClient",
            "connect ECONNREFUSED: ERR_SOCKET_CONNECTION_TIMEOUT",
        ] {
            assert_eq!(cause_of(message), message);
        }
    }

    #[test]
    fn long_messages_are_cut_at_the_same_place() {
        let cause = |id: u64| cause_of(&format!("{id} {}", "ü".repeat(500)));
        assert_eq!(cause(1), cause(1_000_000));
        assert_eq!(cause(1).chars().count(), CAUSE_CHARS_MAX);
    }
}
