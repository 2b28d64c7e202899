//! Lets a development build find the copy of RocksDB that `scripts/install` puts beside it.

use std::env;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_COMPILE");
    if env::var_os("ROCKSDB_LIB_DIR").is_none() || env::var_os("ROCKSDB_COMPILE").is_some() {
        return;
    }
    let folder = match env::var("CARGO_CFG_TARGET_OS").as_deref() {
        Ok("macos") => "@loader_path",
        _ => "$ORIGIN",
    };
    println!("cargo::rustc-link-arg-bins=-Wl,-rpath,{folder}/../lib/abide");
}
