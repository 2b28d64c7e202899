//! The two commands of the README on other machines. A machine is a `PATH` with few programs and some stand-ins.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use abide_test_cluster::free_ports;
use tempfile::TempDir;

use crate::repository::root;

const BASIC: &str = "awk bash cat cksum cut date dirname env grep ln mkdir mktemp rm sed sh tee touch";

struct Machine {
    home: TempDir,
    checkout: PathBuf,
}

impl Machine {
    /// A user who is not root, without any prerequisite but libclang.
    fn new(system: &str, manager: &str, folder: &str) -> Machine {
        let home = tempfile::tempdir().unwrap();
        let checkout = home.path().join(folder);
        fs::create_dir_all(checkout.join(".cargo")).unwrap();
        for name in ["scripts", "cluster.sh", "Cargo.toml", "Cargo.lock", ".git"] {
            symlink(root().join(name), checkout.join(name)).unwrap();
        }
        fs::create_dir(home.path().join("bin")).unwrap();
        let path = env::var_os("PATH").unwrap();
        for name in BASIC.split(' ') {
            let program = env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.exists());
            symlink(program.unwrap(), home.path().join("bin").join(name)).unwrap();
        }
        let machine = Machine { home, checkout };
        machine.add("id", "echo 1000");
        machine.add("uname", &format!("echo {system}"));
        machine.add(&format!("sudo {manager}"), "echo UNASKED");
        machine
    }

    fn add(&self, names: &str, script: &str) {
        for name in names.split(' ') {
            let path = self.home.path().join("bin").join(name);
            fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
    }

    fn with_compilers(self) -> Machine {
        self.add("cargo cc c++ make git curl pkg-config xcode-select", "true");
        self.add("rustc", "echo rustc 1.999.0; echo host: other");
        self
    }

    fn check(&self, command: &str, exits: i32, expected: &[&str]) {
        let output = Command::new("/bin/sh")
            .args(["-c", &format!("{command} 2>&1")])
            .current_dir(&self.checkout)
            .env_clear()
            .envs([("HOME", self.home.path()), ("PATH", &self.home.path().join("bin"))])
            .envs([("LIBCLANG_PATH", "/"), ("APPLICATIONS", "/absent")])
            .envs(
                ["INGRESS", "ADMIN", "NODE"].map(|kind| (format!("ABIDE_{kind}_BASE_PORT"), free_ports(3).to_string())),
            )
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(exits), "{text}");
        assert!(!text.contains("UNASKED") && !text.contains("=== fmt"), "{text}");
        for part in expected {
            assert_eq!(text.matches(part).count(), 1, "{part}:\n{text}");
        }
    }
}

#[test]
fn the_demo_names_all_that_a_build_lacks() {
    for (system, manager, command) in [
        ("Linux", "apt-get", "--no-install-recommends build-essential git curl pkg-config libssl-dev maven\n"),
        ("Linux", "dnf", "sudo dnf install -y gcc-c++ make git curl pkgconf-pkg-config openssl-devel maven\n"),
        ("Darwin", "brew", "  brew install git curl pkgconf openssl@3 maven\n"),
        ("Linux", "pacman", "install what Debian calls libssl-dev\n"),
    ] {
        Machine::new(system, manager, "abide").check("./cluster.sh demo", 1, &["https://rustup.rs", command]);
    }
}

#[test]
fn the_gate_names_the_packages_of_all_stages_before_the_first() {
    for (system, manager, command) in [
        ("Linux", "apt-get", "recommends nodejs npm python3-venv shellcheck openssl procps chromium systemd strace\n"),
        ("Linux", "dnf", "dnf install -y nodejs npm python3 ShellCheck openssl procps-ng chromium systemd strace\n"),
        ("Darwin", "brew", "brew install node python shellcheck openssl@3 google-chrome\n"),
    ] {
        Machine::new(system, manager, "abide").with_compilers().check("scripts/test", 1, &[command]);
    }
}

#[test]
fn programs_that_are_too_old_count_as_missing() {
    let machine = Machine::new("Linux", "apt-get", "abide").with_compilers();
    machine.add("rustc", "echo rustc 1.75.0");
    machine.add("node npm", "echo v12.22.9");
    machine.add("python3", "[ \"$1\" = --version ] && echo Python 3.10.12");
    machine.check("scripts/test", 1, &["install Rust 1.", "install Node.js 26", "install Python 3.15"]);
    // The package of the system would be too old as well.
    fs::remove_file(machine.home.path().join("bin/node")).unwrap();
    machine.add("apt-cache", "echo '  Candidate: 12.22.9~dfsg-1'");
    machine.add("curl", "echo curl 7.68.0");
    machine.check(
        "CHROMIUM=/gone scripts/test",
        1,
        &["install Node.js 26", "install curl 7.76", "'/gone' does not start"],
    );
}

#[test]
fn macos_names_what_needs_linux() {
    let machine = Machine::new("Darwin", "brew", "abide").with_compilers();
    machine.check("scripts/test linux", 0, &["=== stages\n     0 s  linux         not run, needs Linux\n"]);
}

#[test]
fn a_checkout_with_a_space_builds_elsewhere() {
    let machine = Machine::new("Linux", "apt-get", "my projects").with_compilers();
    machine.check("scripts/bootstrap", 0, &["has a space"]);
    let target = fs::read_link(machine.checkout.join("target")).unwrap();
    assert!(target.is_dir() && target.starts_with(machine.home.path().join(".cache")), "{target:?}");
    machine.check("cat .cargo/local.toml", 0, &[&format!("target-dir = {target:?}\n")]);
    machine.check("CARGO_TARGET_DIR='/a b' scripts/bootstrap", 1, &["a path without spaces"]);
}
