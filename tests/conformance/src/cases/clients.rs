//! The official clients of each language: calls, sends, delays, idempotency, attaching, awakeables, workflows.

use std::process::Stdio;

use abide_test_cluster::{beside_the_test, require_installed};
use tokio::process::Command;

use super::{Case, table};
use crate::endpoint::{node, services_folder};
use crate::{Language, Setting, World};

pub(super) fn cases() -> Vec<Case> {
    table! {
        "clients: the language's official client" => official.only(has_client),
    }
}

fn has_client(language: Language, _: Setting) -> Result<(), &'static str> {
    match language {
        Language::Java => Err("the services have no program with Java's client"),
        _ => Ok(()),
    }
}

async fn official(world: &World) {
    let folder = services_folder().join(world.language.to_string());
    let mut command: Command = match world.language {
        Language::TypeScript => node(&folder.join("clients.js")).into(),
        Language::Python => {
            let mut command = Command::new(folder.join(".venv/bin/python"));
            command.arg(folder.join("clients.py"));
            command
        }
        Language::Rust => {
            let mut command = Command::new(beside_the_test("conformance-endpoint"));
            command.arg("clients");
            command
        }
        Language::Ruby => {
            let mut command = Command::new("ruby");
            command.arg(folder.join("clients.rb"));
            command
        }
        Language::Java | Language::Go => {
            let program = folder.join("build/clients");
            require_installed(&program);
            Command::new(program)
        }
    };
    let output = command
        .arg(world.ingress())
        .arg(world.key())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .expect("run the client");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && said.trim_end().ends_with("ok"),
        "{said}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
