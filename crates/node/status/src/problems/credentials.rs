//! Reports invalid certificates, and announces the certificates and tokens that will expire soon.
//!
//! An expiry is a notice, because the cluster still works, and scripts wait until status exits with 0. An alert covers it.

use abide_rpc::proto::cluster::ClusterStatus;

use super::report::{Report, Severity, node_name, node_subject, time};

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
}
