//! Recognizes a mismatch in which a call has its recorded headers in another order.
//!
//! SDKs compare the headers of a call as a list. In Java, `Map.of` and the headers of a request have another order in
//! each process, so that even a restart of the same build fails. Only the text of the SDK's error has the new headers.

/// What stands between the two values of a field in the error of an SDK.
const UNEQUAL: &str = " != ";

/// Whether the error names the headers as the only field that differs, and quotes the same ones on both sides.
pub(super) fn is_only_difference(message: &str) -> bool {
    let Some((_, headers)) = message.split_once("headers: ") else {
        return false;
    };
    let Some((one, other)) = headers.split_once(UNEQUAL) else {
        return false;
    };
    let [mut one, mut other] = [one, other].map(headers_in);
    let has_other_order = one != other;
    one.sort_unstable();
    other.sort_unstable();
    has_other_order && one == other && message.matches(UNEQUAL).count() == 1
}

/// The names and values in a list such as `[key: "a" value: "1", key: "b" value: "2"]`, with their escapes.
fn headers_in(list: &str) -> Vec<Vec<&str>> {
    let mut is_escaped = false;
    let is_quote = |character: char| {
        let was_escaped = is_escaped;
        is_escaped = character == '\\' && !was_escaped;
        character == '"' && !was_escaped
    };
    let quoted = Vec::from_iter(list.split(is_quote).skip(1).step_by(2));
    quoted.chunks(2).map(<[_]>::to_vec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(one: &[(&str, &str)], other: &[(&str, &str)]) -> String {
        let [one, other] = [one, other].map(|headers| {
            Vec::from_iter(headers.iter().map(|(key, value)| format!("key: {key:?}\nvalue: {value:?}\n"))).join(", ")
        });
        format!("- Difference:\n   headers: '[{one}]' != '[{other}]'")
    }

    #[test]
    fn the_same_headers_in_another_order_are_recognized() {
        let (etag, user) = (("etag", r#"W/"1\"#), ("x-user", "ada"));
        assert!(is_only_difference(&error(&[etag, user], &[user, etag])));
    }

    #[test]
    fn each_other_difference_is_not() {
        let (first, second) = (("a", "1"), ("b", "2"));
        assert!(!is_only_difference(&error(&[first, second], &[("b", "1"), ("a", "2")])));
        assert!(!is_only_difference(&error(&[first, second], &[second])));
        assert!(!is_only_difference(&error(&[], &[])));
        let reordered = error(&[first, second], &[second, first]);
        assert!(!is_only_difference(&format!("key: 'ada' != 'bob'\n{reordered}")));
        assert!(!is_only_difference(&reordered[..reordered.len() - 8]));
    }
}
