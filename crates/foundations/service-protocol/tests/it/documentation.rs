//! The documentation lists all messages of the protocol.

use abide_service_protocol::MessageType;

const PAGE: &str = include_str!("../../../../../docs/reference/compatibility.md");

#[test]
fn every_message_is_on_the_page_about_compatibility() {
    for message in MessageType::ALL {
        let name = message.name();
        assert!(PAGE.contains(&format!("`{name}`")), "{name} is missing");
    }
}
