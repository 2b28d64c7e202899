//! `abide init`: writes a small service from the folder `templates`.

use std::path::Path;
use std::{env, fs, io};

use abide_terminal::{json_lines, note};
use serde_json::json;

use crate::cli::{Init, Language};
use crate::failure::Failure;

/// The files of a service, the command that installs its SDK and runs it, and the command that tests it.
struct Template {
    files: &'static [(&'static str, &'static str)],
    start: &'static str,
    test: &'static str,
    /// The programs that these commands need, each with what a user installs to get it.
    tools: &'static [(&'static str, &'static str)],
}

/// The name and the content of a file in a folder of `templates`, where it can have another name.
macro_rules! source {
    ($folder:literal, $name:literal) => {
        source!($folder, $name, $name)
    };
    ($folder:literal, $name:literal, $source:literal) => {
        ($name, include_str!(concat!("../templates/", $folder, "/", $source)))
    };
}

const TYPESCRIPT: Template = Template {
    files: &[
        source!("typescript", "package.json"),
        source!("typescript", "service.ts"),
        source!("typescript", "service.test.ts"),
        source!("typescript", "serve.ts"),
        source!("typescript", "abide-test.toml"),
        source!("typescript", ".gitignore", "gitignore"),
    ],
    start: "npm run dev",
    test: "npm test",
    tools: &[("npm", "Node.js 26 or later")],
};

const PYTHON: Template = Template {
    files: &[
        source!("python", "requirements.txt"),
        source!("python", "service.py"),
        source!("python", "server.py"),
        source!("python", "start.sh"),
        source!("python", "test_service.py"),
        source!("python", "abide-test.toml"),
        source!("python", ".gitignore", "gitignore"),
    ],
    start: "sh start.sh",
    test: "python3 -m unittest",
    tools: &[("python3", "Python 3.15 or later")],
};

const RUST: Template = Template {
    files: &[
        // Under its real name, `cargo install --git` would take it for a package of this repository.
        source!("rust", "Cargo.toml", "manifest.toml"),
        source!("rust", "src/main.rs", "main.rs"),
        source!("rust", "src/serve.rs", "serve.rs"),
        source!("rust", "tests/greeter.rs", "greeter.rs"),
        source!("rust", "abide-test.toml"),
        source!("rust", ".gitignore", "gitignore"),
    ],
    start: "cargo run",
    test: "cargo test",
    tools: &[("cargo", "Rust")],
};

const GO: Template = Template {
    files: &[
        source!("go", "go.mod"),
        source!("go", "go.sum"),
        source!("go", "main.go"),
        source!("go", "main_test.go"),
        source!("go", "serve.go"),
        source!("go", "version.go"),
        source!("go", "env/env.go"),
        source!("go", "abide-test.toml"),
        source!("go", ".gitignore", "gitignore"),
    ],
    start: "go run .",
    // Go would otherwise repeat the result of an earlier run from its cache.
    test: "go test -count=1 ./...",
    tools: &[("go", "Go 1.27 or later")],
};

const JAVA: Template = Template {
    files: &[
        source!("java", "pom.xml"),
        source!("java", "src/main/java/greeter/GracefulStop.java"),
        source!("java", "src/main/java/greeter/Greeter.java"),
        source!("java", "src/main/java/greeter/Application.java"),
        source!("java", "src/main/java/greeter/HandlerServer.java"),
        source!("java", "src/main/java/greeter/Version.java"),
        source!("java", "src/main/java/dotenv/EnvFile.java"),
        source!("java", "src/main/resources/application.properties"),
        source!("java", "src/main/resources/META-INF/spring.factories"),
        source!("java", "src/test/java/greeter/GreeterTest.java"),
        source!("java", ".mvn/maven.config"),
        source!("java", "abide-test.toml"),
        source!("java", ".gitignore", "gitignore"),
    ],
    start: "mvn --quiet spring-boot:run",
    test: "mvn --quiet test",
    tools: &[("javac", "a JDK 25 or later"), ("mvn", "Maven 3.10 or later")],
};

const fn template(language: Language) -> Template {
    match language {
        Language::Typescript => TYPESCRIPT,
        Language::Python => PYTHON,
        Language::Rust => RUST,
        Language::Go => GO,
        Language::Java => JAVA,
    }
}

fn is_installed(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

/// The only file that may exist already, as it often does in a new repository.
const IGNORED: &str = ".gitignore";

/// Creates a file, or appends the lines that it lacks.
fn add_lines(path: &Path, content: &str) -> io::Result<()> {
    let mut text = match abide_input::text::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return fs::write(path, content),
        text => text?,
    };
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    let missing = Vec::from_iter(content.lines().filter(|line| !text.lines().any(|known| known == *line)));
    text.extend(missing.iter().flat_map(|line| [line, "\n"]));
    fs::write(path, text)
}

/// Writes all files, or none if one of them exists.
pub(crate) fn run(options: &Init, json: bool) -> Result<String, Failure> {
    let Template { files, start, test, tools } = template(options.language);
    let others = files.iter().filter(|(name, _)| *name != IGNORED);
    let mut paths = others.map(|(name, _)| options.folder.join(name));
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
            .and_then(|()| add_lines(&path, content))
            .map_err(|source| Failure::Io { what: format!("write {}", path.display()), source })?;
    }
    for (program, package) in tools.iter().filter(|(program, _)| !is_installed(program)) {
        note!("warning: cannot find the program '{program}'; install {package} before you start the service");
    }
    let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
    if json {
        return Ok(json_lines([json!({ "files": names, "start": start, "test": test })]));
    }
    Ok(format!(
        "created {} in {}\n\n\
         Start it there, and call it from another terminal:\n\n  \
           abide dev -- {start}\n  \
           abide call Greeter/greet '\"Ada\"'\n\n\
         Run its test:\n\n  \
           abide test -- {test}\n",
        names.join(", "),
        options.folder.display()
    ))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_service_protocol::replay::is_tested;

    use super::*;

    #[test]
    fn templates_use_versions_of_the_sdks_that_are_tested() {
        for (language, sdk, before) in [
            (Language::Typescript, "typescript", r#"restate-sdk": ""#),
            (Language::Python, "python", "restate-sdk=="),
            (Language::Rust, "rust", r#"restate-sdk = ""#),
            (Language::Go, "go", "restatedev/sdk-go "),
            (Language::Java, "java", "<restate.version>"),
        ] {
            let (_, manifest) = template(language).files[0];
            let (_, version) = manifest.split_once(before).unwrap();
            assert!(is_tested(&format!("restate-sdk-{sdk}/{version}")), "{sdk}");
        }
    }

    #[test]
    fn the_examples_have_the_servers_of_the_templates() {
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
        for (template, server, copy) in [
            (TYPESCRIPT, "serve.ts", "typescript/serve.ts"),
            (TYPESCRIPT, "serve.ts", "recipes/typescript/server.ts"),
            (PYTHON, "server.py", "python/server.py"),
            (PYTHON, "server.py", "recipes/python/server.py"),
            (RUST, "src/serve.rs", "rust/src/serve.rs"),
            (GO, "serve.go", "recipes/go/serve.go"),
        ] {
            let (_, original) = template.files.iter().find(|(name, _)| *name == server).unwrap();
            assert_eq!(fs::read_to_string(examples.join(copy)).unwrap(), *original, "{copy}");
        }
    }

    #[test]
    fn an_existing_gitignore_gets_the_missing_lines() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(IGNORED);
        fs::write(&file, "node_modules\r\n.DS_Store").unwrap();
        run(&Init { language: Language::Typescript, folder: folder.path().to_owned() }, false).unwrap();
        assert_eq!(fs::read_to_string(file).unwrap(), "node_modules\r\n.DS_Store\n.env\n");
    }

    #[test]
    fn nothing_is_written_beside_a_file_that_would_be_replaced() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("service.ts"), "mine").unwrap();
        let language = Language::Typescript;
        let path = folder.path().to_owned();
        assert!(run(&Init { language, folder: path }, false).is_err());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        assert_eq!(fs::read(folder.path().join("service.ts")).unwrap(), b"mine");
    }
}
