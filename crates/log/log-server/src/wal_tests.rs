#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::AtomicU64;

use super::*;
use futures::executor::block_on;
use proptest::prelude::*;
use proptest::test_runner::{TestCaseResult, TestRunner};

fn options(is_salted: bool) -> WalOptions {
    WalOptions {
        first_bytes: 16 << 10,
        file_bytes: 32 << 10,
        is_current: Arc::new(AtomicBool::new(is_salted)),
        spare: Arc::default(),
    }
}

fn open(directory: &Path, applied: u64) -> Result<(Wal, Vec<Vec<u8>>), WalError> {
    open_with(directory, applied, true)
}

fn open_with(directory: &Path, applied: u64, is_salted: bool) -> Result<(Wal, Vec<Vec<u8>>), WalError> {
    let mut frames = Vec::new();
    let replay = |frame: Frame<'_>| -> Result<(), WalError> {
        frames.push(frame.payload.to_vec());
        Ok(())
    };
    let platform = Platform::default();
    let start = Start { applied, file_min: 1, first_min: 0 };
    let opened = Wal::open(&platform, directory, options(is_salted), start, replay);
    Ok((block_on(opened)?.wal, frames))
}

fn append(wal: &mut Wal, payload: &[u8]) -> Option<WalFile> {
    let full = wal.is_full(payload.len());
    let old = full.then(|| block_on(wal.rotate(None, payload.len())).unwrap().file);
    block_on(wal.append(payload)).unwrap();
    old
}

fn only_file(directory: &Path) -> PathBuf {
    let mut entries = fs::read_dir(directory).unwrap();
    entries.next().unwrap().unwrap().path()
}

fn flip(file: &Path, at: u64) {
    let file = OpenOptions::new().read(true).write(true).open(file).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

#[test]
fn frames_survive_rotation_and_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let payload = |index: usize| vec![index as u8; 1 + index * 97];
    {
        let (mut wal, frames) = open(directory.path(), 0).unwrap();
        assert!(frames.is_empty());
        for index in 0..50 {
            append(&mut wal, &payload(index));
        }
    }
    let (mut wal, frames) = open(directory.path(), 0).unwrap();
    assert_eq!(frames, (0..50).map(payload).collect::<Vec<_>>());
    append(&mut wal, b"more");
    drop(wal);
    let (wal, frames) = open(directory.path(), 49).unwrap();
    assert_eq!(frames, [payload(49), b"more".to_vec()]);
    assert_eq!(wal.next, 52);
}

#[test]
fn a_frame_larger_than_a_file_gets_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let large = vec![7; 100 << 10];
    let (mut wal, _) = open(directory.path(), 0).unwrap();
    append(&mut wal, b"small");
    assert!(append(&mut wal, &large).is_some());
    drop(wal);
    let (_, frames) = open(directory.path(), 0).unwrap();
    assert_eq!(frames, [b"small".to_vec(), large]);
}

#[test]
fn free_files_are_reused() {
    let directory = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(directory.path(), 0).unwrap();
    let mut free: Vec<WalFile> = Vec::new();
    for index in 0..400_u32 {
        let payload = [index as u8; 600];
        if wal.is_full(payload.len()) {
            let ready = (free.len() == 2).then(|| free.remove(0));
            free.push(block_on(wal.rotate(ready, payload.len())).unwrap().file);
        }
        block_on(wal.append(&payload)).unwrap();
    }
    drop(wal);
    assert!(fs::read_dir(directory.path()).unwrap().count() < 5);
    // The overwritten frames had been applied.
    let (wal, frames) = open(directory.path(), 390).unwrap();
    assert_eq!(frames.len(), 10);
    assert_eq!(wal.next, 401);
    drop(wal);
    let error = open(directory.path(), 3).err().unwrap().to_string();
    assert!(error.contains("frame 4 is missing"), "{error}");
}

/// Two files then begin with the same frame, and only one of them contains it.
#[test]
fn an_empty_file_can_be_replaced() {
    for reuses_first in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let (mut wal, _) = open(directory.path(), 0).unwrap();
        append(&mut wal, b"one");
        let first = block_on(wal.rotate(None, 1)).unwrap().file;
        block_on(wal.rotate(reuses_first.then_some(first), 1)).unwrap();
        append(&mut wal, b"two");
        drop(wal);
        for (applied, left) in [(1, vec![b"two".to_vec()]), (2, Vec::new())] {
            let (wal, frames) = open(directory.path(), applied).unwrap();
            assert_eq!((frames, wal.next), (left, 3));
        }
    }
}

#[test]
fn a_torn_last_frame_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(directory.path(), 0).unwrap();
    append(&mut wal, b"one");
    let at = wal.position;
    append(&mut wal, &[9; 3000]);
    drop(wal);
    flip(&only_file(directory.path()), at + 2000);
    let (mut wal, frames) = open(directory.path(), 0).unwrap();
    assert_eq!(frames, [b"one".to_vec()]);
    append(&mut wal, b"two");
    drop(wal);
    let (_, frames) = open(directory.path(), 0).unwrap();
    assert_eq!(frames, [b"one".to_vec(), b"two".to_vec()]);
}

#[test]
fn damage_is_reported_with_the_name_of_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(directory.path(), 0).unwrap();
    let at = wal.position;
    append(&mut wal, b"one");
    append(&mut wal, b"two");
    drop(wal);
    let file = only_file(directory.path());
    let name = file.display().to_string();
    let refused = |applied: u64, problem: &str| {
        let error = open(directory.path(), applied).err().unwrap().to_string();
        assert_eq!(error, format!("{name} is damaged: {problem}"));
    };
    refused(5, "it ends before frame 3, which the database contains");
    flip(&file, at + 25);
    refused(0, "frame 1 at byte 4096 is invalid, but frame 2 follows");
    flip(&file, at + 25);
    flip(&file, 3);
    refused(0, "invalid header");
    flip(&file, 3);
    let opened = OpenOptions::new().write(true).open(&file).unwrap();
    opened.set_len(8192).unwrap();
    refused(0, "expected 16384 bytes, found 8192");
    opened.set_len(100).unwrap();
    refused(0, "it has only 100 bytes");
    fs::remove_file(&file).unwrap();
    let error = open(directory.path(), 2).err().unwrap().to_string();
    assert!(error.contains("the write-ahead log is empty"), "{error}");
}

#[test]
fn a_single_frame_is_neither_skipped_nor_lost_unnoticed() {
    let directory = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(directory.path(), 0).unwrap();
    append(&mut wal, &[1]);
    for frame in [2, 3] {
        block_on(wal.rotate(None, 1)).unwrap();
        append(&mut wal, &[frame]);
    }
    drop(wal);
    for applied in 0..=3 {
        let (_, frames) = open(directory.path(), applied.into()).unwrap();
        assert_eq!(frames.concat(), (applied + 1..=3).collect::<Vec<u8>>());
    }
    let refusal = |applied| open(directory.path(), applied).err().unwrap().to_string();
    assert!(refusal(4).contains("it ends before frame 4"));
    flip(&path_of(directory.path(), 2), (HEAD + FRAME_HEAD) as u64);
    assert!(refusal(0).ends_with("2.journal is damaged: frame 2 is invalid"));
    fs::remove_file(path_of(directory.path(), 1)).unwrap();
    assert!(refusal(0).contains("frame 1 is missing"));
}

#[test]
fn several_damaged_frames_do_not_pass_as_a_torn_write() {
    let directory = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(directory.path(), 0).unwrap();
    let positions = [1, 2, 3].map(|frame| block_on(wal.append(&[frame])).unwrap().position);
    drop(wal);
    for at in &positions[..2] {
        flip(&only_file(directory.path()), *at);
    }
    let error = open(directory.path(), 0).err().unwrap().to_string();
    assert!(error.contains("but frame 3 follows"), "{error}");
}

/// With a wrong salt, for example, the file would seem to have no frames.
#[test]
fn each_byte_of_a_header_is_verified() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), 0).unwrap());
    let file = only_file(directory.path());
    for at in 0..HEAD_USED as u64 {
        flip(&file, at);
        assert!(open(directory.path(), 0).is_err(), "byte {at}");
        flip(&file, at);
    }
    assert!(open(directory.path(), 0).is_ok());
}

/// Without a salt, the frames of a file's previous use have valid checksums.
#[test]
fn old_frames_do_not_hide_the_successor_of_an_empty_file() {
    let directory = tempfile::tempdir().unwrap();
    let (mut wal, _) = open_with(directory.path(), 0, false).unwrap();
    append(&mut wal, b"old");
    let mut other = block_on(wal.rotate(None, 1)).unwrap().file;
    append(&mut wal, b"old");
    // The files change places in each round, because the order of a directory's entries is unknown.
    for _round in 0..2 {
        let applied = wal.next - 1;
        for _ in 0..2 {
            other = block_on(wal.rotate(Some(other), 1)).unwrap().file;
        }
        append(&mut wal, b"new");
        assert_eq!(open_with(directory.path(), applied, false).unwrap().1, [b"new"]);
        other = block_on(wal.rotate(Some(other), 1)).unwrap().file;
        append(&mut wal, b"old");
    }
}

#[test]
fn each_use_of_a_file_has_another_salt() {
    let next = AtomicU64::new(0);
    let platform = Platform { random: Arc::new(move || next.fetch_add(1, Ordering::Relaxed)), ..Platform::default() };
    let options = options(true);
    assert_ne!(options.salt(&platform), options.salt(&platform));
}

/// The bytes of a valid frame without a salt.
fn forged_frame(number: u64) -> Vec<u8> {
    let length = 0_u32.to_le_bytes();
    let number = number.to_le_bytes();
    let checksum = frame_checksum(None, length, number, &[]);
    [&FRAME_MAGIC.to_le_bytes()[..], &checksum.to_le_bytes(), &length, &[0; 4], &number].concat()
}

#[test]
fn a_payload_cannot_pass_as_a_frame() {
    let directory = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(directory.path(), 0).unwrap();
    // Forged frames at the beginning of each block, as a client can send them.
    let mut payload = vec![0; 10_000];
    for at in (512 - FRAME_HEAD..9_000).step_by(512) {
        payload[at..at + FRAME_HEAD].copy_from_slice(&forged_frame(99));
    }
    append(&mut wal, &payload);
    let first = append(&mut wal, &[0; 10_000]).unwrap();
    let _second = block_on(wal.rotate(Some(first), 3)).unwrap();
    append(&mut wal, b"new");
    drop(wal);
    let (_, frames) = open(directory.path(), 2).unwrap();
    assert_eq!(frames, [b"new".to_vec()]);
}

#[test]
fn wal_files_of_the_previous_version_are_continued_and_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let (mut wal, _) = open_with(directory.path(), 0, false).unwrap();
    append(&mut wal, b"one");
    let head = fs::read(only_file(directory.path())).unwrap();
    assert_eq!(&head[..8], HEAD_MAGIC);
    assert!(!wal.is_outdated());
    drop(wal);
    let (mut wal, frames) = open_with(directory.path(), 0, true).unwrap();
    assert_eq!(frames, [b"one".to_vec()]);
    append(&mut wal, b"two");
    assert!(wal.is_outdated());
    let _old = block_on(wal.rotate(None, 5)).unwrap();
    assert!(!wal.is_outdated());
    append(&mut wal, b"three");
    drop(wal);
    let (_, frames) = open_with(directory.path(), 0, false).unwrap();
    assert_eq!(frames, [b"one".to_vec(), b"two".to_vec(), b"three".to_vec()]);
}

/// Checks a property with fewer cases than elsewhere, because each case syncs files. The macro `proptest!` would
/// replace that number with `PROPTEST_CASES`.
fn check_few<S: Strategy>(inputs: S, property: impl Fn(S::Value) -> TestCaseResult) {
    let usual = ProptestConfig::with_source_file(file!());
    let config = ProptestConfig { cases: usual.cases.isqrt() * 3, ..usual };
    TestRunner::new(config).run(&inputs, property).unwrap();
}

/// Damage anywhere is an error or cuts the write-ahead log short. It never changes a frame.
#[test]
fn a_damaged_file_yields_no_wrong_frame() {
    let sizes = prop::collection::vec(1usize..300, 1..4);
    let damage = prop::collection::vec(any::<u8>(), 1..40);
    check_few((sizes, 0u64..16 << 10, damage, any::<bool>()), |(sizes, at, damage, is_salted)| {
        let directory = tempfile::tempdir().unwrap();
        let (mut wal, _) = open_with(directory.path(), 0, is_salted).unwrap();
        let payloads: Vec<Vec<u8>> = sizes.iter().map(|size| vec![*size as u8; *size]).collect();
        for payload in &payloads {
            append(&mut wal, payload);
        }
        let path = wal.current.path.clone();
        let end = wal.position;
        drop(wal);
        let file = OpenOptions::new().write(true).open(path).unwrap();
        // Half of the cases hit the header of a block.
        let at = if at % 2 == 0 { at / 4096 * 4096 + at % 48 } else { at };
        file.write_all_at(&damage, at % end).unwrap();
        drop(file);
        if let Ok((_, frames)) = open_with(directory.path(), 0, is_salted) {
            prop_assert!(payloads.starts_with(&frames));
        }
        Ok(())
    });
}

/// Acknowledged frames survive any damage to the bytes after the last one.
#[test]
fn acked_frames_survive_any_tear() {
    let sizes = prop::collection::vec(0usize..5000, 1..20);
    let torn = prop::collection::vec(any::<u8>(), 0..2000);
    check_few((sizes, torn), |(sizes, torn)| {
        let directory = tempfile::tempdir().unwrap();
        let (mut wal, _) = open(directory.path(), 0).unwrap();
        let payloads: Vec<Vec<u8>> = sizes.iter().map(|size| vec![*size as u8; *size]).collect();
        for payload in &payloads {
            append(&mut wal, payload);
        }
        let path = wal.current.path.clone();
        let at = wal.position;
        let room = (wal.current.bytes - at) as usize;
        drop(wal);
        let file = OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&torn[..torn.len().min(room)], at).unwrap();
        drop(file);
        let (_, frames) = open(directory.path(), 0).unwrap();
        prop_assert_eq!(frames, payloads);
        Ok(())
    });
}
