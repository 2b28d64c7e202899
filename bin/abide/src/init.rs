//! `abide init`: writes a small service from the folder `templates`.

use std::fs;

use abide_terminal::json_lines;
use serde_json::json;

use crate::cli::{Init, Language};
use crate::failure::Failure;

/// The files of a service, and the command that installs its SDK and runs it.
struct Template {
    files: &'static [(&'static str, &'static str)],
    start: &'static str,
}

const fn template(language: Language) -> Template {
    match language {
        Language::Typescript => Template {
            files: &[
                (
                    "package.json",
                    include_str!("../templates/typescript/package.json"),
                ),
                (
                    "service.ts",
                    include_str!("../templates/typescript/service.ts"),
                ),
            ],
            start: "npm run dev",
        },
        Language::Python => Template {
            files: &[
                (
                    "requirements.txt",
                    include_str!("../templates/python/requirements.txt"),
                ),
                ("service.py", include_str!("../templates/python/service.py")),
                ("start.sh", include_str!("../templates/python/start.sh")),
            ],
            start: "sh start.sh",
        },
        Language::Rust => Template {
            files: &[
                // Under its real name, `cargo install --git` would take it for a package of this repository.
                (
                    "Cargo.toml",
                    include_str!("../templates/rust/manifest.toml"),
                ),
                ("src/main.rs", include_str!("../templates/rust/main.rs")),
            ],
            start: "cargo run",
        },
    }
}

/// Writes all files, or none if one of them exists.
pub(crate) fn run(options: &Init, json: bool) -> Result<String, Failure> {
    let Template { files, start } = template(options.language);
    let mut paths = files.iter().map(|(name, _)| options.folder.join(name));
    if let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) {
        return Err(Failure::Usage {
            message: format!("{} already exists", path.display()),
            hint: "name a new folder, as in `abide init typescript shop`".to_owned(),
        });
    }
    for (name, content) in files {
        let path = options.folder.join(name);
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        created
            .and_then(|()| fs::write(&path, content))
            .map_err(|source| Failure::Io {
                what: format!("write {}", path.display()),
                source,
            })?;
    }
    let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
    if json {
        return Ok(json_lines([json!({ "files": names, "start": start })]));
    }
    Ok(format!(
        "created {} in {}\n\nStart it there, and call it from another terminal:\n\n  abide dev -- {start}\n  abide call Greeter/greet '\"Ada\"'\n",
        names.join(", "),
        options.folder.display()
    ))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_written_beside_a_file_that_would_be_replaced() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("service.ts"), "mine").unwrap();
        let (language, path) = (Language::Typescript, folder.path().to_owned());
        assert!(
            run(
                &Init {
                    language,
                    folder: path
                },
                false
            )
            .is_err()
        );
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        assert_eq!(fs::read(folder.path().join("service.ts")).unwrap(), b"mine");
    }
}
