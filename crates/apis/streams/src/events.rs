//! Writes pages as server-sent events. Start at [`encode`].
//!
//! Each page becomes a `data` event and a `control` event. Both have the offset after the page as their id, which a
//! browser sends when it reconnects. It therefore sees each message once, even if the connection breaks between the
//! two.
//!
//! axum's `Event` gives its bytes only to axum's own response, which the ingress does not use.

use std::io::Write as _;

use abide_partition_client::streams::{JSON, StreamPage};
use abide_types::content_type::is_same_type;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::content::body_of;

/// The id of the event that reports the close. A request with it gets 204, which is the only way to stop an
/// `EventSource`.
pub(crate) const LAST_ID: &str = "closed";
/// Tells a browser to reconnect sooner than after its usual three seconds.
pub(crate) const RETRY: &[u8] = b"retry:500\n";
/// What begins each line of an event.
const LINE: &[u8] = b"data:";

/// Whether events have the data of such a stream as it is. Others have it in Base64.
pub(crate) fn is_text(content_type: &str) -> bool {
    is_same_type(content_type, JSON)
        || content_type.get(.."text/".len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case("text/"))
}

/// The most bytes that [`encode`] adds for data of this size. Each byte can end a line.
pub(crate) fn size_max(bytes: usize) -> usize {
    bytes * (LINE.len() + 1)
}

/// Adds the events of a page.
pub(crate) fn encode(page: &StreamPage, cursor: u64, events: &mut Vec<u8>) {
    let end = page.end().to_string();
    if !page.chunks.is_empty() {
        events.extend(b"event: data\n");
        if is_text(&page.content_type) {
            add_lines(&body_of(page), events)
        } else {
            add_lines(STANDARD.encode(body_of(page)).as_bytes(), events)
        }
        // Writing to memory cannot fail.
        let _ = write!(events, "id:{end}\n\n");
    }
    let _ = write!(events, "event: control\ndata:{{\"streamNextOffset\":\"{end}\"");
    let up_to_date = if page.is_up_to_date { ",\"upToDate\":true" } else { "" };
    let _ = if page.is_closed {
        write!(events, "{up_to_date},\"streamClosed\":true}}\nid:{LAST_ID}\n\n")
    } else {
        write!(events, ",\"streamCursor\":\"{cursor}\"{up_to_date}}}\nid:{end}\n\n")
    };
}

/// Adds a text so that it cannot end its event or begin another field. The format turns each end of a line into a line
/// feed.
fn add_lines(mut text: &[u8], events: &mut Vec<u8>) {
    loop {
        let length = text.iter().position(|byte| matches!(byte, b'\r' | b'\n')).unwrap_or(text.len());
        let (line, rest) = text.split_at(length);
        events.extend(LINE);
        // Readers remove one space.
        if line.starts_with(b" ") {
            events.push(b' ');
        }
        events.extend(line);
        events.push(b'\n');
        text = match rest {
            [] => return,
            [b'\r', b'\n', rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_browser_reads_the_same_lines(text in "[a: \r\n]{0,12}") {
            let mut events = Vec::new();
            add_lines(text.as_bytes(), &mut events);
            let events = String::from_utf8(events).unwrap();
            let lines = events.split_terminator(['\r', '\n']).map(|line| line.strip_prefix("data:").unwrap());
            let lines = Vec::from_iter(lines.map(|line| line.strip_prefix(' ').unwrap_or(line)));
            prop_assert_eq!(lines.join("\n"), text.replace("\r\n", "\n").replace('\r', "\n"));
        }
    }
}
