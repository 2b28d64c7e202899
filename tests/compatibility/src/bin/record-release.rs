//! Records the data and the interfaces of a release. Run it with `scripts/record-release`.

use std::path::Path;
use std::{env, fs};

use abide_test_compatibility::{Release, data, interface};

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [part, commit, checkout] = &arguments[..] else {
        panic!("usage: record-release data|interface COMMIT CHECKOUT");
    };
    let release = Release { commit: commit.clone() };
    fs::create_dir_all(release.file("")).expect("create the folder of the release");
    match part.as_str() {
        "data" => data::record(&release).await,
        "interface" => interface::record(&release, Path::new(checkout)).await,
        other => panic!("invalid part '{other}'"),
    }
}
