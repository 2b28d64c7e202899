//! The released commits and their programs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use abide_test_cluster::{Cluster, beside_the_test};
use serde_json::Value;
use tokio::process::Command;

/// An address at which nothing can listen.
pub(crate) const NOWHERE: &str = "127.0.0.1:0";
const SERVER: &str = "abide-server";

/// A released commit.
#[derive(Debug, Clone)]
pub struct Release {
    /// The abbreviated commit.
    pub commit: String,
}

impl Release {
    /// The commit of the last release, which must work together with this checkout.
    pub const LAST: &str = include_str!("../last-release").trim_ascii_end();
    /// The commit of 0.6.0, whose server writes data for the suite `old-data`.
    pub const V0_6: &str = "461b511";
    /// The commit of 0.7.0, whose server writes data for the suite `old-data`.
    pub const V0_7: &str = "9a2c92f";

    /// The server of a released commit. Panics if it is missing.
    pub fn server(commit: &str) -> PathBuf {
        Release { commit: commit.to_owned() }.programs().path(SERVER)
    }

    /// All recorded releases.
    pub fn all() -> Vec<Release> {
        let folders = fs::read_dir(releases()).expect("list the releases");
        let mut commits: Vec<String> = folders
            .map(|folder| folder.expect("list the releases").file_name())
            .map(|name| name.to_string_lossy().into_owned())
            .collect();
        assert!(!commits.is_empty(), "no release is recorded");
        commits.sort();
        commits.into_iter().map(|commit| Release { commit }).collect()
    }

    /// The path of a recorded file.
    pub fn file(&self, name: &str) -> PathBuf {
        releases().join(&self.commit).join(name)
    }

    /// The programs that `scripts/released-programs` has built. Panics if they are missing.
    pub fn programs(&self) -> Programs {
        let current = Programs::current();
        let target = current.folder.parent().expect("the target folder");
        let folder = target.join("released").join(&self.commit);
        let programs = Programs { server: folder.join(SERVER), folder };
        let server = programs.path(SERVER);
        assert!(server.exists(), "{} is missing; run `scripts/released-programs {}`", server.display(), self.commit);
        programs
    }
}

fn releases() -> PathBuf {
    repository().join("tests/compatibility/releases")
}

/// The root of this checkout.
pub(crate) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// A server and the tools.
#[derive(Debug, Clone)]
pub struct Programs {
    server: PathBuf,
    /// The folder with the other programs.
    folder: PathBuf,
}

impl Programs {
    /// The programs of this checkout.
    pub fn current() -> Programs {
        let server = beside_the_test(SERVER);
        let folder = server.parent().expect("the folder of the programs").to_owned();
        Programs { server, folder }
    }

    /// The tools of this checkout, with the server of the last release.
    pub fn with_released_server() -> Programs {
        Programs { server: Release::server(Release::LAST), ..Programs::current() }
    }

    /// The path of a program.
    pub fn path(&self, program: &str) -> PathBuf {
        if program == SERVER { self.server.clone() } else { self.folder.join(program) }
    }

    /// Runs a program. The tools connect to the first node of `cluster`, and never to their default addresses.
    pub async fn run(&self, cluster: Option<&Cluster>, program: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(self.path(program));
        let addresses = cluster.map_or_else(
            || [(); 3].map(|()| format!("http://{NOWHERE}")),
            |cluster| {
                let node = format!("http://{}", cluster.node_address(0));
                [node, cluster.admin(0), cluster.ingress(0)]
            },
        );
        if program != SERVER {
            let variables = ["ABIDECTL_ADDRESS", "ABIDE_ADMIN_URL", "ABIDE_INGRESS_URL"];
            command.envs(variables.into_iter().zip(addresses));
        }
        let output = command.args(arguments).kill_on_drop(true).output().await;
        output.unwrap_or_else(|error| panic!("cannot run {program}: {error}"))
    }

    /// Runs `abidectl` with arguments that are separated by spaces. Returns one value for each line of its output.
    pub(crate) async fn try_operate(&self, cluster: &Cluster, arguments: &str) -> Result<Vec<Value>, String> {
        let words: Vec<&str> = arguments.split(' ').chain(["--json", "--yes"]).collect();
        let output = self.run(Some(cluster), "abidectl", &words).await;
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr);
            return Err(format!("abidectl {arguments}: {error}"));
        }
        Ok(json_values(&output.stdout))
    }

    /// Like [`Self::try_operate`], but panics if the command fails.
    pub(crate) async fn operate(&self, cluster: &Cluster, arguments: &str) -> Vec<Value> {
        let rows = self.try_operate(cluster, arguments).await;
        rows.unwrap_or_else(|error| panic!("{error}"))
    }
}

/// The JSON values at the start of an output.
pub(crate) fn json_values(output: &[u8]) -> Vec<Value> {
    let values = serde_json::Deserializer::from_slice(output).into_iter();
    values.map_while(Result::ok).collect()
}
