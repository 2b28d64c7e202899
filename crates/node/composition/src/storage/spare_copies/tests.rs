//! Damaged files and damaged copies.

use abide_partition_store::{PartitionStores, StoreOptions};
use abide_types::{Lsn, PartitionId};

use super::*;

fn manifest_in(dir: &Path) -> PathBuf {
    dir.join(fs::read_to_string(dir.join("CURRENT")).unwrap().trim())
}

fn overwrite(path: &Path, offset: u64) {
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(&[0; 8], offset).unwrap();
}

#[test]
fn a_damaged_manifest_costs_no_rows() {
    let damages: [fn(&Path, u64); 3] = [
        |path, length| File::options().write(true).open(path).unwrap().set_len(length / 2).unwrap(),
        |path, length| overwrite(path, length / 2),
        |path, _| fs::remove_file(path).unwrap(),
    ];
    for damage in damages {
        let node = tempfile::tempdir().unwrap();
        let [mut copies, ..] = databases(node.path());
        let open = || PartitionStores::open(node.path().join("partitions"), StoreOptions::default());
        let mut store = open().unwrap().partition(PartitionId(0)).unwrap();
        for number in 1..=5 {
            store.put(vec![1, number], "row");
            store.set_applied(Lsn(number.into()));
            store.flush().unwrap();
            copies.update().unwrap();
        }
        drop(store);
        let manifest = manifest_in(&copies.dir);
        damage(&manifest, fs::metadata(&manifest).unwrap().len());

        repair_all(node.path());
        let store = open().unwrap().partition(PartitionId(0)).unwrap();
        assert_eq!(store.applied(), Lsn(5));
        assert!((1..=5).all(|number| store.get(&[1, number]).unwrap().is_some()));
    }
}

#[test]
fn a_file_and_its_copy_repair_each_other_while_the_database_is_open() {
    let node = tempfile::tempdir().unwrap();
    let [.., mut copies] = databases(node.path());
    fs::create_dir(&copies.dir).unwrap();
    let file = copies.dir.join("7.sst");
    let copy = copies.dir.join("spare/7.sst");
    let content: Vec<u8> = (0..3 * BLOCK_BYTES_MAX).map(|index| (index % 251) as u8 + 1).collect();
    for length in [100, content.len()] {
        fs::write(&file, &content[..length]).unwrap();
        copies.update().unwrap();
    }
    for damaged in [&file, &copy, &file] {
        overwrite(damaged, 2 * BLOCK_BYTES_MAX);
        copies.repair(false).unwrap();
        copies.update().unwrap();
        assert!(fs::read(&file).unwrap() == content);
    }

    fs::remove_file(&file).unwrap();
    copies.repair(false).unwrap();
    copies.update().unwrap();
    assert_eq!((file.exists(), copy.exists()), (false, false));
}

/// Creates a database with one file, and copies that file.
fn create_copied(node: &Path, name: &str) -> PathBuf {
    let file = node.join(name);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file.with_file_name("CURRENT"), "MANIFEST-1").unwrap();
    fs::write(&file, "original").unwrap();
    for database in &mut databases(node) {
        database.run(Database::update);
    }
    file
}

#[test]
fn each_kind_of_file_is_repaired_and_keeps_the_bytes_that_are_newer_than_its_copy() {
    let node = tempfile::tempdir().unwrap();
    let manifests = ["partitions/MANIFEST-1", "log/db/MANIFEST-1", "metadata/MANIFEST-1"];
    for name in manifests.into_iter().chain(["metadata/2.sst", "metadata/3.blob", "metadata/4.log"]) {
        let file = create_copied(node.path(), name);
        fs::write(&file, "or??inal and more").unwrap();
        repair_all(node.path());
        assert_eq!(fs::read_to_string(file).unwrap(), "original and more", "{name}");
    }
}

#[test]
fn the_copies_of_a_deleted_database_do_not_change_its_successor() {
    for left in ["partitions/2.log", "log/db/2.log", "metadata/LOCK"] {
        let node = tempfile::tempdir().unwrap();
        let manifest = lose_current_and_manifest_beside(node.path(), left);

        fs::write(manifest.with_file_name("CURRENT"), "MANIFEST-1").unwrap();
        fs::write(&manifest, "new").unwrap();
        repair_all(node.path());
        assert_eq!(fs::read_to_string(manifest).unwrap(), "new", "{left}");
    }
}

#[test]
fn a_database_with_data_keeps_its_copies_until_its_file_current_is_back() {
    for left in ["partitions/2.sst", "log/db/2.sst", "metadata/2.sst", "metadata/2.log"] {
        let node = tempfile::tempdir().unwrap();
        let manifest = lose_current_and_manifest_beside(node.path(), left);

        fs::write(manifest.with_file_name("CURRENT"), "MANIFEST-1").unwrap();
        repair_all(node.path());
        assert_eq!(fs::read_to_string(manifest).unwrap(), "original", "{left}");
    }
}

/// Repairs a database that has only the file `left` and the copy of its manifest. Returns the path of the manifest.
fn lose_current_and_manifest_beside(node: &Path, left: &str) -> PathBuf {
    let manifest = create_copied(node, Path::new(left).with_file_name("MANIFEST-1").to_str().unwrap());
    fs::write(node.join(left), "left").unwrap();
    fs::remove_file(&manifest).unwrap();
    fs::remove_file(manifest.with_file_name("CURRENT")).unwrap();
    repair_all(node);
    assert!(!manifest.exists());
    manifest
}

#[test]
fn a_file_that_the_open_database_has_deleted_does_not_return() {
    let node = tempfile::tempdir().unwrap();
    let file = create_copied(node.path(), "metadata/4.log");
    let [.., mut copies] = databases(node.path());
    fs::remove_file(&file).unwrap();
    copies.repair(false).unwrap();
    assert!(!file.exists());
    copies.repair(true).unwrap();
    assert!(file.exists());
}

#[test]
fn a_deleted_copy_is_written_again_from_the_start_of_its_file() {
    let node = tempfile::tempdir().unwrap();
    let file = create_copied(node.path(), "metadata/4.log");
    let [.., mut copies] = databases(node.path());
    copies.update().unwrap();
    fs::remove_dir_all(copies.dir.join(SPARE)).unwrap();
    fs::write(&file, "original and more").unwrap();
    copies.update().unwrap();

    overwrite(&file, 0);
    repair_all(node.path());
    assert_eq!(fs::read_to_string(file).unwrap(), "original and more");
}

#[test]
fn a_file_that_cannot_be_opened_costs_no_other_file_its_protection() {
    let names = ["metadata/1.sst", "metadata/2.sst"];
    // The directory decides the order of the files, so each of them fails once.
    for failing in 0..names.len() {
        let node = tempfile::tempdir().unwrap();
        let files = names.map(|name| create_copied(node.path(), name));
        let other = &files[1 - failing];
        fs::remove_file(&files[failing]).unwrap();
        fs::create_dir(&files[failing]).unwrap();
        fs::write(other, "original and more").unwrap();
        let [.., mut copies] = databases(node.path());
        copies.run(Database::update);

        fs::write(other, "or??inal and m??e").unwrap();
        repair_all(node.path());
        assert_eq!(fs::read_to_string(other).unwrap(), "original and more");
    }
}

mod syncs {
    use abide_disk_trace::{note, trace};

    use super::*;

    #[test]
    fn a_repaired_file_is_synced() {
        let calls = trace(|node| {
            let [.., mut copies] = databases(node);
            fs::create_dir(&copies.dir).unwrap();
            let file = copies.dir.join("7.sst");
            fs::write(&file, "the content").unwrap();
            copies.update().unwrap();
            overwrite(&file, 0);
            note("damaged");
            copies.repair(false).unwrap();
        });
        calls.assert_order(&["damaged", "write metadata/7.sst", "sync metadata/7.sst"]);
    }
}
