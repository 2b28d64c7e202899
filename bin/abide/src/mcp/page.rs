//! Fits the output of a command into a result, without cutting any of its JSON objects in two.
//!
//! The output has one object per line. A result has as many whole lines as fit, and notes on how to get the rest.

use abide_terminal::json_line;

use super::arguments::Members;

/// The most bytes of output in one result. More would fill the memory of an assistant.
const SIZE_MAX: usize = 100_000;

/// How an assistant gets more than one result holds.
const QUERY_ADVICE: &str = "read it in parts with the tool query, using `limit`, `offset` or `substr`";

/// Returns the texts of a result: its JSON, and then the notes. `offset` is the number of lines to skip, if the tool
/// has that parameter.
pub(super) fn page(output: &str, offset: Option<usize>) -> Vec<String> {
    let lines = Vec::from_iter(output.split_inclusive('\n'));
    let total = lines.len();
    let start = offset.unwrap_or(0);
    let Some(first) = lines.get(start) else {
        return vec![format!("the offset {start} is too high: the last line has the offset {}", total - 1)];
    };
    let mut text = (*first).to_owned();
    let mut end = start + 1;
    while let Some(line) = lines.get(end).filter(|line| text.len() + line.len() <= SIZE_MAX) {
        text.push_str(line);
        end += 1;
    }
    let mut texts = if text.len() > SIZE_MAX { shorten(&text) } else { vec![text] };
    if end < total {
        let advice = match offset {
            Some(_) => format!("for the rest, repeat the call with the offset {end}"),
            None => QUERY_ADVICE.to_owned(),
        };
        texts.push(format!(
            "the result is too long, so these are its lines {} to {end} of {total}; {advice}",
            start + 1
        ));
    }
    texts
}

/// Leaves out the longest members of an object, and quotes their beginnings in notes. A value that was shortened in
/// place could be mistaken for the real one.
fn shorten(line: &str) -> Vec<String> {
    let Ok(members) = serde_json::from_str::<Members>(line) else {
        return vec![left_out("the result", line, SIZE_MAX)];
    };
    let mut members = Vec::from_iter(members);
    members.sort_by_key(|(_, value)| value.get().len());
    let mut size = line.len();
    let mut omitted = Vec::new();
    while let Some((name, value)) = members.pop_if(|_| size > SIZE_MAX) {
        size -= value.get().len();
        omitted.push((name, value));
    }
    let kept = json_line(&Members::from_iter(members));
    let room = SIZE_MAX.saturating_sub(size) / omitted.len().max(1);
    let notes = omitted.iter().map(|(name, value)| left_out(&format!("the member '{name}'"), value.get(), room));
    std::iter::once(kept).chain(notes).collect()
}

/// A note with at most `room` bytes of `json`.
fn left_out(what: &str, json: &str, room: usize) -> String {
    let beginning = &json[..json.floor_char_boundary(room)];
    format!("{what} is left out, because it has {} bytes; {QUERY_ADVICE}; it begins with: {beginning}", json.len())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_terminal::json_lines;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_advised_offsets_lead_through_all_lines() {
        let output = json_lines((0..500).map(|id| json!({ "id": id, "cause": "ü".repeat(300) })));
        let mut pages = Vec::new();
        let mut next = Some(0);
        while let Some(offset) = next {
            let texts = page(&output, Some(offset));
            next = texts.get(1).map(|note| note.rsplit_once("with the offset ").unwrap().1.parse().unwrap());
            pages.push(texts[0].clone());
        }
        assert_eq!(pages.len(), 4);
        assert!(pages.iter().all(|text| text.len() <= SIZE_MAX && text.ends_with("}\n")));
        assert_eq!(pages.concat(), output);
        assert_eq!(page(&output, Some(500)), ["the offset 500 is too high: the last line has the offset 499"]);
    }

    #[test]
    fn a_long_object_keeps_its_short_members_with_their_digits() {
        let output = format!("{{\"amount\":1.10,\"steps\":\"{}\",\"then\":true}}\n", "ü".repeat(SIZE_MAX));
        let [json, note] = page(&output, None).try_into().unwrap();
        assert_eq!(json, "{\"amount\":1.10,\"then\":true}\n");
        let (advice, beginning) = note.split_once("; it begins with: ").unwrap();
        assert!(advice.starts_with("the member 'steps' is left out, because it has 200002 bytes"), "{advice}");
        assert!(beginning.starts_with("\"üü") && json.len() + beginning.len() <= SIZE_MAX);
    }
}
