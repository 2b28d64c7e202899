//! Shows the services and consumer groups that a restored cluster will contact. Start at [`lines`].

use abide_rpc::proto::snapshots::{Contacts, ResumeRequest};
use serde_json::{Value, json};

use crate::client::Node;
use crate::failure::Failure;
use crate::output::json_lines;

/// The output for a cluster that needs no resume.
pub(super) const NOT_PAUSED: &str = "the cluster is not paused\n";

/// `abidectl backup resume --dry-run`.
pub(crate) async fn show_contacts(node: &Node, json: bool) -> Result<String, Failure> {
    let reply = node.snapshots().plan_resume(ResumeRequest {}).await;
    Ok(match (node.reply(reply)?.contacts, json) {
        (contacts, true) => json_lines(objects(&contacts.unwrap_or_default())),
        (Some(contacts), false) => lines(&contacts).join("\n") + "\n",
        (None, false) => NOT_PAUSED.to_owned(),
    })
}

/// What the cluster contacts after its pause. `None` if it is not paused, or if its version cannot tell.
pub(super) async fn after_pause(node: &Node) -> Result<Option<Contacts>, Failure> {
    match node.snapshots().plan_resume(ResumeRequest {}).await {
        Err(status) if status.code() == tonic::Code::Unimplemented => Ok(None),
        reply => Ok(node.reply(reply)?.contacts),
    }
}

/// The lines for a plan.
pub(super) fn lines(Contacts { endpoints, groups }: &Contacts) -> Vec<String> {
    let mut lines = Vec::new();
    if endpoints.is_empty() {
        lines.push("The cluster has no services to call.".to_owned());
    } else {
        lines.push("The cluster will call these services:".to_owned());
        let described = endpoints.iter().map(|at| format!("  {} ({})", at.address, at.services.join(", ")));
        lines.extend(described);
    }
    if !groups.is_empty() {
        lines.push("It will join these consumer groups:".to_owned());
        lines.extend(groups.iter().map(|joined| format!("  {} ({})", joined.group, joined.source)));
    }
    lines
}

fn objects(Contacts { endpoints, groups }: &Contacts) -> Vec<Value> {
    let endpoints = endpoints.iter().map(|at| json!({ "address": at.address, "services": at.services }));
    let groups = groups.iter().map(|joined| json!({ "group": joined.group, "source": joined.source }));
    endpoints.chain(groups).collect()
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::snapshots::{ContactedEndpoint, ContactedGroup};
    use expect_test::expect;

    use super::*;

    #[test]
    fn the_plan_names_each_address_and_each_group() {
        let services = vec!["Cart".to_owned(), "Checkout".to_owned()];
        let contacts = Contacts {
            endpoints: vec![ContactedEndpoint { address: "http://shop:9080/".to_owned(), services }],
            groups: vec![ContactedGroup { group: "shop".to_owned(), source: "kafka://main/orders".to_owned() }],
        };
        expect![[r#"
            The cluster will call these services:
              http://shop:9080/ (Cart, Checkout)
            It will join these consumer groups:
              shop (kafka://main/orders)"#]]
        .assert_eq(&lines(&contacts).join("\n"));
    }
}
