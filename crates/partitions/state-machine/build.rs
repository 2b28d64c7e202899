//! Compiles the commands and stored values.

use std::io;

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["proto/state.proto"], ["proto"]).map_err(io::Error::other)?;
    let mut config = prost_build::Config::new();
    config.bytes(["."]);
    // What few invocations have must not make every command and message larger.
    for rare in [
        "Invoke.concurrency_scope",
        "Invoke.trace",
        "Invoke.invoked_by_target",
        "Invoke.producer",
        "Invocation.concurrency_scope",
        "Invocation.trace",
        "Invocation.invoked_by_target",
        "Invocation.last_failure",
        "Invocation.deferred",
        "Invocation.retry",
        "Invocation.shared_outcome",
        "Invocation.awakeable_owner",
        "Response.shared_outcome",
        "Promise.shared_outcome",
        "AttemptEffect.sharing",
        "JournalEntry.shared",
        "RecordEvent.retry",
        "RestartAsNew.continuation",
        "Operate.deployment",
        "Operate.last_failure",
        "Command.kind.change_schedule",
        "Command.kind.step_schedule",
        "Command.kind.change_instances",
        "Command.kind.defer",
        "Command.kind.mutate_entry",
        "Command.kind.change_stream",
        "Import.kind.result",
        "Import.kind.promise",
        "Message.kind.change_stream",
        "Callee.stream",
        "Callee.standby",
        "Invoke.standby",
        "Invocation.standby",
    ] {
        config.boxed(format!(".abide.state.{rare}"));
    }
    config.enum_attribute(
        ".abide.state.ChangeSchedule.change",
        r#"#[allow(clippy::large_enum_variant, reason = "the whole command is boxed")]"#,
    );
    config.enum_attribute(
        ".abide.state.Message.kind",
        r#"#[allow(clippy::large_enum_variant, reason = "a box would cost each call an allocation")]"#,
    );
    config.compile_fds(files)
}
