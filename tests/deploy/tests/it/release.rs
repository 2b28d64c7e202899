//! Installs and runs the archive and the npm packages that `scripts/release` creates, and the source.
//!
//! Functions of the shell stand in for `docker` and for `npm publish`.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use abide_test_cluster::beside_the_test;
use abide_test_deploy::Session;

use crate::repository::root;

/// In a session, `scripts` is a link, whose parent is not the repository.
const RELEASE: &str = "$(realpath scripts)/release";

#[test]
fn the_archive_and_the_npm_package_run_the_server() {
    let folder = tempfile::tempdir().unwrap();
    let packed = folder.path().join("packed");
    let server = beside_the_test("abide-server");
    succeeds(Command::new(root().join("scripts/release")).arg("pack").args([server.parent().unwrap(), &packed]));
    succeeds(Command::new(root().join("scripts/release")).arg("launcher").arg(&packed));

    assert_lists_components(&files(&packed, ".cdx.json")[0]);

    let unpacked = folder.path().join("unpacked");
    fs::create_dir(&unpacked).unwrap();
    succeeds(Command::new("tar").arg("xzf").args(files(&packed, ".tar.gz")).current_dir(&unpacked));
    let release = files(&unpacked, "").remove(0);
    assert_is_this_version(&release.join("bin/abide-server"));
    let notices = fs::read_to_string(release.join("NOTICES")).unwrap();
    // A package of the web UI, a crate, the NOTICE file of a crate, and the C libraries inside two crates.
    for author in ["Jason Miller", "Tokio Contributors", "Apache Arrow", "LevelDB Authors", "Magnus Edenhill"] {
        assert!(notices.contains(author), "{author} is not named");
    }
    first_call(&release.join("bin/abide"), "python", "sh start.sh");
    first_call(&release.join("bin/abide"), "rust", "cargo run");

    let project = folder.path().join("project");
    fs::create_dir(&project).unwrap();
    fs::write(project.join("package.json"), r#"{"private": true}"#).unwrap();
    // The packages of other platforms are optional, and npm does not search for them offline.
    succeeds(
        Command::new("npm")
            .args(["install", "--offline", "--no-audit", "--no-fund"])
            .args(files(&packed, ".tgz"))
            .current_dir(&project),
    );
    let programs = project.join("node_modules/.bin");
    assert_is_this_version(&programs.join("abide-server"));
    first_call(&programs.join("abide"), "typescript", "npm run dev");
    let misused = Command::new(programs.join("abidectl")).arg("no-such-command").output().unwrap();
    assert_eq!(misused.status.code(), Some(2), "{misused:?}");
}

#[tokio::test]
async fn the_image_has_the_programs_of_the_archive() {
    let docker = r#"docker() { [[ $3 == build=* ]] && cp -R "${3#build=}" "$TMPDIR/context"; }; export -f docker"#;
    let image = format!("{docker}; {RELEASE} image abide:test dist");
    // The real programs take a minute to pack.
    let small = "mkdir small && cp /bin/true small/abide && cp /bin/false small/abidectl && \
        cp /bin/echo small/abide-server && cp /bin/cat small/abide-example";
    let compare = "for name in abide abidectl abide-server; do \
        cmp abide-*/bin/$name context/out/usr/local/bin/$name; done";
    let steps = [
        (image.as_str(), 1, "release: cannot find ..."),
        (small, 0, ""),
        (&format!("{RELEASE} pack small dist"), 0, ""),
        // Each platform would upload another file with this name.
        ("ls dist/abide-server-[0-9]*", 2, ""),
        (&image, 0, ""),
        ("tar xzf dist/*.tar.gz", 0, ""),
        (compare, 0, ""),
        ("truncate --size -1 dist/*.tar.gz", 0, ""),
        (&image, 1, "... does not have its checksum"),
    ];
    Session::new(&root()).unwrap().check(&steps).await;
}

#[tokio::test]
async fn a_publication_to_npm_continues_after_a_failure() {
    let npm = r#"npm() {
        if [[ $1 == view ]]; then name=${2#@abide/}; cat "$TMPDIR/npm/abide-${name/@/-}.tgz"; return; fi
        [[ ! -e $TMPDIR/npm/${4##*/} && $4 != *$FAILING* ]] && shasum <"$4" | cut -c 1-40 >"$TMPDIR/npm/${4##*/}"
    }; export -f npm"#;
    let publish = |failing| format!("{npm}; FAILING={failing} {RELEASE} npm dist");
    let pack = |build| {
        format!(
            "(cd dist && for id in {{linux,darwin}}-{{x64,arm64}}; do file=abide-server-$id-{}.tgz; \
            echo $id {build} >$file; sha256sum $file >$file.sha256; done)",
            env!("CARGO_PKG_VERSION")
        )
    };
    let count = "ls npm | wc -l";
    let steps = [
        (&format!("mkdir npm && {RELEASE} launcher dist")[..], 0, ""),
        (&publish("nothing"), 1, "release: cannot find ..."),
        (&pack("first"), 0, ""),
        (&publish("darwin"), 1, ""),
        (count, 0, "2"),
        (&publish("nothing"), 0, "...linux-x64... already published"),
        (count, 0, "5"),
        (&pack("second"), 0, ""),
        (&publish("nothing"), 1, "... npm has another build ..."),
    ];
    Session::new(&root()).unwrap().check(&steps).await;
}

#[tokio::test]
async fn installed_programs_need_neither_the_checkout_nor_the_cache() {
    let steps = [
        ("$(realpath scripts)/install 'my tools'", 0, "installed ...\nto use these programs, run: export PATH=..."),
        // Other tests need the cache of RocksDB, so this copy of the server forgets its path.
        ("LC_ALL=C sed -i 's|/abide/rocksdb-|/abide/removed-|g' 'my tools/bin/abide-server'", 0, ""),
        ("env -u LD_LIBRARY_PATH ABIDE_BIN='my tools/bin' ./cluster.sh start 1", 0, "node1 ... serving ..."),
        ("ABIDE_BIN=docs $(realpath scripts)/install 'my tools'", 1, "install: cannot find abide in docs"),
    ];
    Session::new(&root()).unwrap().check(&steps).await;
}

/// The command of docs/operate/deployment.md. It reads no setting of this checkout, and installs its last commit.
#[test]
fn cargo_installs_the_programs_from_the_repository() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", root().display());
    let mut install = Command::new("cargo");
    install
        .args(["install", "--locked", "--git", &url])
        .args(["abide", "abidectl", "abide-server"])
        .current_dir(&folder)
        .env("CARGO_INSTALL_ROOT", folder.path())
        .env("CARGO_TARGET_DIR", folder.path().join("target"));
    // Saves most of an hour: no optimization, and the RocksDB of the other tests, whose folder is in the environment.
    let mut flags = "-Copt-level=0".to_owned();
    if let Ok(rocksdb) = std::env::var("ROCKSDB_LIB_DIR") {
        flags += &format!(" -Clink-arg=-Wl,-rpath,{rocksdb}");
    }
    succeeds(install.env("RUSTFLAGS", flags));
    let programs = folder.path().join("bin");
    assert_is_this_version(&programs.join("abide-server"));
    succeeds(Command::new(programs.join("abidectl")).arg("--version"));
    first_call(&programs.join("abide"), "typescript", "npm run dev");
}

/// Runs the three commands of the README in an empty folder, with a cluster of three nodes.
fn first_call(abide: &Path, language: &str, start: &str) {
    let folder = tempfile::tempdir().unwrap();
    let abide = |arguments: &[&str]| {
        let mut command = Command::new(abide);
        command.args(arguments).current_dir(&folder);
        command.env_remove("CARGO_TARGET_DIR").env_remove("ABIDE_BIN");
        command
    };
    let created = succeeds(&mut abide(&["init", language]));
    assert!(String::from_utf8_lossy(&created.stdout).contains(start));
    let ports = ["--ingress-port", "28080", "--admin-port", "29070", "--node-port", "25122"];
    let mut dev = abide(&["dev", "--nodes", "3", "29080"]);
    let dev = dev.args(ports).arg("--").args(start.split(' ')).env("PORT", "29080");
    let mut dev = dev.spawn().unwrap();
    let deadline = Instant::now() + Duration::from_secs(600);
    let called = loop {
        // Through the third node.
        let call = ["call", "Greeter/greet", "\"Ada\"", "--ingress", "localhost:28082"];
        let called = abide(&call).output().unwrap();
        if called.status.success() || deadline < Instant::now() || dev.try_wait().unwrap().is_some() {
            break called;
        }
        std::thread::sleep(Duration::from_millis(200));
    };
    succeeds(Command::new("kill").arg(dev.id().to_string()));
    dev.wait().unwrap();
    let result = String::from_utf8_lossy(&called.stdout);
    assert!(result.starts_with("\"Hello Ada, your ticket is "), "{called:?}");
    // The service ends with `abide dev`.
    while TcpStream::connect("127.0.0.1:29080").is_ok() {
        assert!(Instant::now() < deadline, "the service still runs");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn assert_is_this_version(server: &Path) {
    let output = succeeds(Command::new(server).arg("--version"));
    let version = String::from_utf8(output.stdout).unwrap();
    let start = format!("abide-server {} (", env!("CARGO_PKG_VERSION"));
    assert!(version.starts_with(&start), "{version}");
    assert!(!version.contains("unknown"), "{version}");
}

/// Checks the software bill of materials: a crate, a package of the web UI, and a C library.
fn assert_lists_components(document: &Path) {
    let document = fs::read(document).unwrap();
    let document: serde_json::Value = serde_json::from_slice(&document).unwrap();
    let components = document["components"].as_array().unwrap();
    for start in ["pkg:cargo/tokio@1.", "pkg:npm/preact@", "pkg:generic/openssl@"] {
        let listed = |component: &serde_json::Value| {
            let name = component["purl"].as_str().unwrap();
            name.starts_with(start)
        };
        assert!(components.iter().any(listed), "{start} is not listed");
    }
    // Only the tests use it.
    assert!(!document.to_string().contains("pkg:cargo/expect-test@"));
}

fn succeeds(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    output
}

/// The files and folders in `folder` whose names end with `end`.
fn files(folder: &Path, end: &str) -> Vec<PathBuf> {
    fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.to_str().unwrap().ends_with(end))
        .collect()
}
