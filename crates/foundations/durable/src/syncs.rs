//! The order of changes and syncs on a real disk.

use std::io::Write as _;
use std::process::{self, Command};
use std::{env, thread};

use abide_disk_trace::{note, trace};

use super::*;

#[test]
fn a_new_directory_gets_entries_only_after_its_name_is_synced() {
    let calls = trace(|_| create_directory(Path::new("a/b")).unwrap());
    assert_eq!(calls.all(), ["mkdir a", "sync .", "mkdir a/b", "sync a"]);
}

#[test]
fn an_existing_directory_is_synced_until_it_has_entries() {
    let calls = trace(|root| {
        fs::create_dir(root.join("a")).unwrap();
        create_directory(&root.join("a")).unwrap();
        fs::write(root.join("a/file"), "content").unwrap();
        create_directory(&root.join("a")).unwrap();
    });
    assert_eq!(calls.all(), ["mkdir a", "sync .", "write a/file"]);
}

#[test]
fn a_file_gets_its_name_only_when_all_its_content_is_synced() {
    let calls = trace(|_| {
        let [path, unfinished] = ["file", "new"].map(Path::new);
        write(path, unfinished, |file| file.write_all(b"content")).unwrap();
        note("the disk is full");
        write(path, unfinished, |_| Err(ErrorKind::StorageFull.into())).unwrap_err();
    });
    assert_eq!(calls.all(), ["write new", "sync new", "rename new file", "sync .", "the disk is full", "unlink new"]);
}

#[test]
fn a_move_syncs_the_new_name_and_then_the_former_one() {
    let calls = trace(|root| {
        fs::create_dir_all(root.join("a/b")).unwrap();
        rename(&root.join("a/b"), &root.join("c")).unwrap();
    });
    calls.assert_order(&["rename a/b c", "sync .", "sync a"]);
}

#[test]
fn a_failed_sync_of_the_parent_is_an_error_unless_it_can_never_succeed() {
    const NEW_DIRECTORY: &str = "ABIDE_TEST_NEW_DIRECTORY";
    if let Some(directory) = env::var_os(NEW_DIRECTORY) {
        process::exit(create_directory(Path::new(&directory)).is_err().into());
    }
    let directory = env::temp_dir().join(format!("abide-durable-{}", process::id()));
    for (error, exit_code) in [("EIO", 1), ("ENOSPC", 1), ("EROFS", 0)] {
        fs::create_dir_all(&directory).unwrap();
        // The test starts again in a process in which each sync fails.
        let output = Command::new("strace")
            .args(["--follow-forks", "--trace=fsync"])
            .arg(format!("--inject=fsync:error={error}"))
            .arg(env::current_exe().unwrap())
            .args(["--exact", thread::current().name().unwrap()])
            .env(NEW_DIRECTORY, &directory)
            .output()
            .unwrap();
        fs::remove_dir(&directory).unwrap();
        assert_eq!(output.status.code(), Some(exit_code), "{error}: {output:?}");
    }
}
