//! A PostgreSQL server for one test. Start at [`Postgres::start`].

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};

use abide_test_cluster::Process;
use tempfile::TempDir;

/// PostgreSQL refuses to run as root, so root starts it as this user.
const UNPRIVILEGED: u32 = 65_534;

/// A new database that listens on a socket in its folder.
pub struct Postgres {
    _server: Process,
    folder: TempDir,
    port: u16,
}

impl Postgres {
    /// Returns when the server accepts connections.
    ///
    /// # Errors
    /// PostgreSQL is not installed, or cannot create its files.
    pub async fn start() -> io::Result<Self> {
        Self::listen("", 5432).await
    }

    /// Like [`Self::start`], for clients such as JDBC that need a port on the loopback address.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub async fn start_at(port: u16) -> io::Result<Self> {
        Self::listen("127.0.0.1", port).await
    }

    async fn listen(address: &str, port: u16) -> io::Result<Self> {
        // Not in TMPDIR, which that user may be unable to enter.
        let folder = TempDir::with_prefix_in("abide-postgres-", "/tmp")?;
        fs::set_permissions(&folder, Permissions::from_mode(0o700))?;
        let is_root = fs::metadata(&folder)?.uid() == 0;
        if is_root {
            std::os::unix::fs::chown(&folder, Some(UNPRIVILEGED), Some(UNPRIVILEGED))?;
        }
        let programs =
            programs().ok_or_else(|| io::Error::other("cannot find initdb: run scripts/bootstrap postgres"))?;
        let command = |program: &str| {
            let mut command = Command::new(programs.join(program));
            command.current_dir(&folder).args(["-D", "data"]);
            if is_root {
                command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
            }
            command
        };
        let created = command("initdb")
            .args(["--username=test", "--auth=trust", "--no-locale", "--encoding=UTF8", "--no-sync"])
            .output()?;
        if !created.status.success() {
            return Err(io::Error::other(format!("{created:?}")));
        }
        let mut server = command("postgres");
        server.args(["-p", &port.to_string(), "-h", address, "-k"]).arg(folder.path());
        let mut server = Process::start("PostgreSQL", &mut server, &folder.path().join("log"))?;
        server.wait_for_line("its readiness", |line| line.contains("ready to accept").then_some(())).await;
        Ok(Self { _server: server, folder, port })
    }

    /// The environment of its clients.
    pub fn variables(&self) -> [(&'static str, String); 4] {
        let host = self.folder.path().display().to_string();
        [
            ("PGHOST", host),
            ("PGPORT", self.port.to_string()),
            ("PGUSER", "test".into()),
            ("PGDATABASE", "postgres".into()),
        ]
    }
}

/// The folder of the server's programs. Debian does not put them on the PATH.
fn programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let path = env::var_os("PATH").unwrap_or_default();
    let mut folders = versions.map(|entry| entry.path().join("bin")).chain(env::split_paths(&path));
    let has_programs = |folder: &Path| ["initdb", "postgres"].iter().all(|name| folder.join(name).exists());
    folders.find(|folder| has_programs(folder))
}
