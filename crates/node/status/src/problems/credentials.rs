//! Reports the credentials that nodes cannot renew, and announces the certificates and tokens that will expire soon.
//!
//! An expiry is a notice, because the cluster still works, and scripts wait until status exits with 0. An alert covers it.

use abide_rpc::proto::cluster::{ClusterStatus, RenewalProblem};

use super::report::{Report, Severity, node_name, node_subject, time};

/// The most expired tokens that a message names.
const NAMED_MAX: usize = 8;

pub(super) fn check_defects(cluster: &ClusterStatus, report: &mut Report) {
    for node in &cluster.nodes {
        let Some(problem) = node.status.as_ref().and_then(|status| status.certificate_problem.as_ref()) else {
            continue;
        };
        let effect = if problem.is_in_use {
            "uses an invalid certificate, so that new connections fail"
        } else {
            "keeps its former certificate until it restarts"
        };
        let message = format!("{} {effect}: {}", node_name(node), problem.reason);
        let advice = "replace the files as docs/operate/security.md describes, before you restart any node; \
                      the node reads them within 10 seconds";
        report
            .add(Severity::Warning, "certificate-invalid", vec![node_subject(node.node)], message, advice)
            .with("cause", &problem.reason);
    }
}

pub(super) fn check_renewals(cluster: &ClusterStatus, report: &mut Report) {
    for (node, status) in cluster.nodes.iter().filter_map(|node| Some((node, node.status.as_ref()?))) {
        let who = node_name(node);
        let mut warn = |code: &str, message: String, advice: &str, cause: &str| {
            report.add(Severity::Warning, code, vec![node_subject(node.node)], message, advice).with("cause", cause);
        };
        for RenewalProblem { name, reason, has_former } in &status.broken_credentials {
            let effect = if *has_former { ", and keeps the former one until it restarts" } else { "" };
            let advice = "correct the file before you restart the node, which reads it within 2 seconds";
            warn("credential-invalid", format!("{who} cannot use {name}{effect}: {reason}"), advice, reason);
        }
        for RenewalProblem { name, reason, has_former } in &status.unreachable_issuers {
            let refused = if *has_former { "the tokens of new keys" } else { "all of its tokens" };
            let message = format!("{who} cannot read the keys of the issuer {name}, and refuses {refused}: {reason}");
            let advice = "check the identity provider, and the network between it and the node";
            warn("issuer-unreachable", message, advice, reason);
        }
    }
}

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    for node in &cluster.nodes {
        for ending in
            node.status.iter().flat_map(|status| &status.credentials).filter(|credential| credential.is_ending)
        {
            let until = time(ending.expires_at);
            let message = format!("the TLS {} of {} is valid only until {until}", ending.name, node_name(node));
            let advice =
                "renew it as docs/operate/security.md describes; the node reads the new files without a restart";
            report
                .add(Severity::Notice, "certificate-expires", vec![node_subject(node.node)], message, advice)
                .with("time", &until);
        }
    }
    for token in &cluster.ending_tokens {
        let subject = format!("token {:?}", token.name);
        let until = time(token.expires_at);
        let message = format!("the {subject} is valid only until {until}");
        let advice = "give its clients a new token if they still need one, and revoke this one";
        report.add(Severity::Notice, "token-expires", vec![subject], message, advice).with("time", &until);
    }
    if !cluster.expired_tokens.is_empty() {
        // The last ones were created last, so a client is most likely to still send them.
        let named = cluster.expired_tokens.iter().rev().take(NAMED_MAX);
        let subjects = Vec::from_iter(named.map(|name| format!("token {name:?}")));
        let others = cluster.expired_tokens.len() - subjects.len();
        let others = if others > 0 { format!(", and {others} more") } else { String::new() };
        let message = format!("expired tokens are refused: {}{others}", subjects.join(", "));
        let advice = "give their clients new tokens if they still need them, and run `abidectl access token prune`";
        report.add(Severity::Notice, "token-expired", subjects, message, advice);
    }
}
