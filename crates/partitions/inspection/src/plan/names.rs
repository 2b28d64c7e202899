//! Reduces the name of a step to the part that is the same in each invocation. Start at [`mask`].

use abide_service_protocol::cause::cause_of;

/// The name with `*` for its numbers and ids, as in the cause of an incident.
///
/// A cause masks each whole word with a digit, so `refund-101` and `alert-102` would be the same step. Here, the plain
/// parts of such a word stay.
pub(super) fn mask(name: &str) -> String {
    let mut words = Vec::new();
    for word in name.split_whitespace() {
        if word.contains('@') || !cause_of(word).contains('*') {
            words.push(word);
            continue;
        }
        let mut rest_begins = 0;
        let mut position = 0;
        for part in word.split_inclusive(|character: char| !character.is_ascii_alphanumeric()) {
            let letters = part.trim_end_matches(|character: char| !character.is_ascii_alphabetic());
            if is_plain(letters) {
                words.extend([&word[rest_begins..position], letters]);
                rest_begins = position + letters.len();
            }
            position += part.len();
        }
        words.push(&word[rest_begins..]);
    }
    words.retain(|word| !word.trim_matches(['-', '_']).is_empty());
    cause_of(&words.join(" "))
}

/// Whether some letters are a word such as `refund` or `sendMail`, and not a piece of a random id.
fn is_plain(letters: &str) -> bool {
    let capitals = letters.chars().skip(1).filter(char::is_ascii_uppercase).count();
    letters.len() >= 3
        && letters.chars().all(|character| character.is_ascii_alphabetic())
        && !letters.chars().all(|character| character.is_ascii_hexdigit())
        && (capitals * 5 <= letters.len() || letters.len() == capitals + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ids_are_masked_and_words_stay() {
        for (name, expected) in [
            ("mark as failed", "mark as failed"),
            ("send-mail_now", "send-mail_now"),
            ("charge 101", "charge *"),
            ("refund-101", "refund *"),
            ("REFUND_101", "REFUND *"),
            ("sendMail7", "sendMail *"),
            ("order-17-refund", "order * refund"),
            ("s3-upload", "* upload"),
            ("charge-0b0e6e0a-adea-4bfe-9c3d-abcdefabcdef", "charge *"),
            ("charge cus_NffrFeUfNVqHib", "charge cus *"),
            ("mail ann.lee+x@example.com", "mail *"),
            ("退款123", "退款*"),
        ] {
            assert_eq!(mask(name), expected, "{name}");
        }
    }
}
