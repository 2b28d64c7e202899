//! Shows the services and consumer groups that a restored cluster will contact. Start at [`lines`].

use abide_input::text::shell_word;
use abide_rpc::proto::snapshots::{ContactedGroup, Contacts, ResumeRequest};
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

/// What the cluster contacts after its pause. `None` if it is not paused, or if the node has 0.8.0, which cannot tell.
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
    let resets: Vec<String> = groups.iter().filter_map(reset_command).collect();
    if !resets.is_empty() {
        lines.push("The backup lacks the offsets of some groups. Reset them before the cluster resumes:".to_owned());
        lines.extend(resets.iter().map(|command| format!("  {command}")));
    }
    lines
}

/// Kafka's command that moves a group back to the backup, if the cluster lacks its checkpoints.
fn reset_command(joined: &ContactedGroup) -> Option<String> {
    let time = reset_time(joined)?;
    let group = shell_word(&joined.group);
    let topic = shell_word(joined.source.rsplit('/').next()?);
    Some(format!(
        "kafka-consumer-groups --bootstrap-server BROKER --group {group} --topic {topic} --reset-offsets \
         --to-datetime {time} --execute"
    ))
}

/// Kafka's tools need the milliseconds.
fn reset_time(joined: &ContactedGroup) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond(i64::try_from(joined.reset_to?).ok()?).ok()?;
    Some(format!("{time:.3}"))
}

fn objects(Contacts { endpoints, groups }: &Contacts) -> Vec<Value> {
    let endpoints = endpoints.iter().map(|at| json!({ "address": at.address, "services": at.services }));
    let groups = groups
        .iter()
        .map(|joined| json!({ "group": joined.group, "source": joined.source, "reset_to": reset_time(joined) }));
    endpoints.chain(groups).collect()
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::snapshots::ContactedEndpoint;
    use expect_test::expect;

    use super::*;

    #[test]
    fn the_plan_names_each_address_and_each_group() {
        let services = vec!["Cart".to_owned(), "Checkout".to_owned()];
        let contacts = Contacts {
            endpoints: vec![ContactedEndpoint { address: "http://shop:9080/".to_owned(), services }],
            groups: vec![ContactedGroup {
                group: "shop".to_owned(),
                source: "kafka://main/orders".to_owned(),
                reset_to: None,
            }],
        };
        expect![[r#"
            The cluster will call these services:
              http://shop:9080/ (Cart, Checkout)
            It will join these consumer groups:
              shop (kafka://main/orders)"#]]
        .assert_eq(&lines(&contacts).join("\n"));
    }

    #[test]
    fn the_plan_names_the_reset_of_a_group_without_checkpoints() {
        let source = "kafka://main/orders".to_owned();
        let group = ContactedGroup { group: "old shop".to_owned(), source, reset_to: Some(1_800_000_000_000) };
        expect![[r#"
            The cluster has no services to call.
            It will join these consumer groups:
              old shop (kafka://main/orders)
            The backup lacks the offsets of some groups. Reset them before the cluster resumes:
              kafka-consumer-groups --bootstrap-server BROKER --group 'old shop' --topic orders --reset-offsets --to-datetime 2027-01-15T08:00:00.000Z --execute"#]]
        .assert_eq(&lines(&Contacts { endpoints: Vec::new(), groups: vec![group] }).join("\n"));
    }
}
