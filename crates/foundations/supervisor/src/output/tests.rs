//! Tests of an output that is not read.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::sync::mpsc;
use std::{env, thread};

use tokio::process::{Child, Command};

use super::queue::BYTES_MAX;
use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Set in the process that [`repeat_with_unread_output`] starts.
const CHILD_VARIABLE: &str = "OUTPUT_IS_UNREAD";
const SIGABRT: i32 = 6;

#[test]
fn a_full_queue_keeps_the_newest_messages_and_counts_the_others() {
    const MESSAGE_BYTES: usize = 1024;
    const COUNT: usize = 5000;
    let (pipe, reader) = mpsc::sync_channel(0);
    let queue = Queue::start(move |_, message| pipe.send(message.to_vec()).map_err(io::Error::other)).unwrap();
    for number in 0..COUNT {
        queue.push(Stream::Stdout, format!("{number:MESSAGE_BYTES$}").into());
    }
    queue.push(Stream::Stderr, "last error".into());

    let written: Vec<Vec<u8>> = reader.iter().take_while(|message| message != b"last error").collect();
    assert!(written.is_sorted());
    // The thread may have taken one more before it blocked.
    assert!(written.len().abs_diff(BYTES_MAX / MESSAGE_BYTES) <= 1, "{}", written.len());
    assert_eq!(queue.dropped(), (COUNT - written.len()) as u64);
}

#[test]
fn a_failed_write_is_counted() {
    let queue = Queue::start(|_, _| Err(io::ErrorKind::BrokenPipe.into())).unwrap();
    queue.push(Stream::Stdout, "first".into());
    queue.push(Stream::Stdout, "second".into());
    queue.wait_until_written(Instant::now() + TEST_TIMEOUT);
    assert_eq!(queue.dropped(), 2);
}

#[tokio::test]
async fn a_panic_is_written_while_only_stdout_is_blocked() {
    if env::var_os(CHILD_VARIABLE).is_some() {
        panic_after_blocking(&[Stream::Stdout]);
        flush();
        std::process::exit(7);
    }
    let child = repeat_with_unread_output().await;
    let output = child.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(7));
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(errors.contains("panicked at") && errors.contains("expected by a test"), "{errors}");
}

#[tokio::test]
async fn the_watchdog_ends_a_process_whose_output_is_blocked() {
    if env::var_os(CHILD_VARIABLE).is_some() {
        panic_after_blocking(&[Stream::Stdout, Stream::Stderr]);
        crate::abort_after_timeout(&crate::failed().await);
        std::future::pending::<()>().await;
    }
    let mut child = repeat_with_unread_output().await;
    assert_eq!(child.wait().await.unwrap().signal(), Some(SIGABRT));
}

/// Fills the pipes of `streams`, and then lets a supervised thread panic.
fn panic_after_blocking(streams: &[Stream]) {
    start().unwrap();
    crate::count_panics();
    for stream in streams {
        stream.print(vec![b'\n'; 2 * BYTES_MAX]);
    }
    let thread = crate::spawn_thread("writer", || panic!("expected by a test")).unwrap();
    assert!(thread.join().is_err());
}

/// Runs the current test in another process, and waits for its exit without reading its pipes.
async fn repeat_with_unread_output() -> Child {
    let mut child = Command::new("sh")
        .args(["-c", r#"ulimit -c 0 && exec "$@""#, "without-core-dump"])
        .arg(env::current_exe().unwrap())
        .args(["--exact", "--nocapture", thread::current().name().unwrap()])
        .env(CHILD_VARIABLE, "true")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    tokio::time::timeout(TEST_TIMEOUT, child.wait()).await.expect("the process exits").unwrap();
    child
}
