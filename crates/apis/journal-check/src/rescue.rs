//! The way out of a journal mismatch after a deploy at the same URL.
//!
//! Restoring the earlier code there would strand the invocations that have since begun on the new code. Both have to
//! run for a while, so the earlier code gets a second URL.

/// The advice for invocations that no longer fit the code of `deployment`. Each command ends with `options`.
pub fn rescue_advice(deployment: &str, options: &str) -> String {
    format!(
        "if a deploy has changed the steps, keep it running, and start the earlier code at a second URL; \
         run `abide services register URL --standby{options}`, and then \
         `abide deployments move {deployment} --to URL --incompatible-only --resume --force{options}`"
    )
}
