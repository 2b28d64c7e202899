//! The last usable value of some files.

use std::fmt::{self, Display};
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::followed::{self, Followed, Problem};

/// The content of each file, without a byte order mark.
type Contents = Vec<Vec<u8>>;
type Parse<T> = Box<dyn Fn(&[Vec<u8>]) -> Result<T, String> + Send + Sync>;

/// A file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {source}", path.display())]
pub struct Unreadable {
    /// The file.
    pub path: PathBuf,
    /// The error of the operating system.
    pub source: io::Error,
}

impl From<Unreadable> for String {
    fn from(error: Unreadable) -> Self {
        error.to_string()
    }
}

impl From<Unreadable> for io::Error {
    fn from(error: Unreadable) -> Self {
        error.source
    }
}

/// The last usable value that some files have contained. Clones share it.
pub struct Renewable<T>(Arc<Shared<T>>);

struct Shared<T> {
    /// What the files are, such as "the signing key".
    name: String,
    paths: Vec<PathBuf>,
    parse: Parse<T>,
    /// What the value was parsed from. Locked during a renewal, so that an older content cannot replace a newer one.
    contents: Mutex<Option<Contents>>,
    state: watch::Sender<State<T>>,
}

/// At least one of the two is set.
struct State<T> {
    value: Option<Arc<T>>,
    problem: Option<String>,
    /// Whether the value only names a file, which its user reads again.
    is_reference: bool,
}

impl<T: Send + Sync + 'static> Renewable<T> {
    /// Reads the files, and passes their contents to `parse` in the same order. Blocks.
    ///
    /// # Errors
    /// A file is missing or invalid.
    pub fn load<E: Display + From<Unreadable>>(
        name: &str,
        paths: Vec<PathBuf>,
        parse: impl Fn(&[Vec<u8>]) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E> {
        let contents = read(&paths)?;
        let state = State { value: Some(Arc::new(parse(&contents)?)), problem: None, is_reference: false };
        let parse = Box::new(move |contents: &[Vec<u8>]| parse(contents).map_err(|error| error.to_string()));
        Ok(Self::new(name, paths, parse, Some(contents), state))
    }

    /// Like [`Self::load`], for files that may become usable only later.
    pub fn expect(
        name: &str,
        paths: Vec<PathBuf>,
        parse: impl Fn(&[Vec<u8>]) -> Result<T, String> + Send + Sync + 'static,
    ) -> Self {
        let renewable =
            Self::new(name, paths, Box::new(parse), None, State { value: None, problem: None, is_reference: false });
        renewable.renew();
        renewable
    }

    fn new(name: &str, paths: Vec<PathBuf>, parse: Parse<T>, contents: Option<Contents>, state: State<T>) -> Self {
        let contents = Mutex::new(contents);
        let state = watch::Sender::new(state);
        Self(Arc::new(Shared { name: name.to_owned(), paths, parse, contents, state }))
    }

    /// Renews the value in the background from now on. Its problem is logged, and is among the
    /// [`problems`](crate::problems) of the process.
    #[must_use]
    pub fn followed(self) -> Self {
        self.followed_with(|problem| tracing::error!("{problem}"))
    }

    /// Like [`Self::followed`], for a program without a log.
    #[must_use]
    pub fn followed_with(self, report: fn(&Problem)) -> Self {
        let shared: Arc<dyn Followed> = self.0.clone();
        followed::add(&shared, report);
        self
    }

    /// Notes that the value only names one of the files. Its problem then does not promise that the former content works.
    pub fn mark_as_reference(&self) {
        self.0.state.send_modify(|state| state.is_reference = true);
    }

    /// Reads the files again now. Blocks.
    pub fn renew(&self) {
        self.0.renew();
    }

    /// The last usable value.
    ///
    /// # Errors
    /// The files have never been usable, which [`Self::load`] rules out.
    pub fn get(&self) -> Result<Arc<T>, String> {
        let state = self.0.state.borrow();
        state.value.clone().ok_or_else(|| state.problem.clone().expect("a renewal sets a value or a problem"))
    }

    /// What was wrong with the files when they were last read.
    pub fn problem(&self) -> Option<String> {
        self.0.state.borrow().problem.clone()
    }

    /// Waits until another value has replaced `former`.
    pub async fn replacement_of(&self, former: &Arc<T>) {
        let is_replaced = |state: &State<T>| state.value.as_ref().is_some_and(|value| !Arc::ptr_eq(value, former));
        self.0.state.subscribe().wait_for(is_replaced).await.expect("this value has the sender");
    }
}

impl<T: Send + Sync> Followed for Shared<T> {
    fn renew(&self) {
        let mut in_use = self.contents.lock();
        let replace = |contents: Contents| {
            if in_use.as_ref() != Some(&contents) {
                let value = Arc::new((self.parse)(&contents)?);
                self.state.send_modify(|state| state.value = Some(value));
                if in_use.replace(contents).is_some() {
                    tracing::info!("read a replacement of {}", self.name);
                }
            }
            Ok(())
        };
        let problem = read(&self.paths).map_err(String::from).and_then(replace).err();
        self.state.send_modify(|state| state.problem = problem);
    }

    fn problem(&self) -> Option<Problem> {
        let state = self.state.borrow();
        Some(Problem {
            name: self.name.clone(),
            reason: state.problem.clone()?,
            has_former: state.value.is_some() && !state.is_reference,
        })
    }
}

impl<T> Clone for Renewable<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Leaves out the value, which is a secret.
impl<T> fmt::Debug for Renewable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Renewable").field(&self.0.paths).finish()
    }
}

fn read(paths: &[PathBuf]) -> Result<Contents, Unreadable> {
    let read = |path: &PathBuf| {
        let bytes = fs::read(path).map_err(|source| Unreadable { path: path.clone(), source })?;
        Ok(abide_input::text::in_utf8(&bytes).into_owned())
    };
    paths.iter().map(read).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::problems;

    /// Two files that must have the same number, as a certificate must have its key.
    fn parse(contents: &[Vec<u8>]) -> Result<u32, String> {
        let number = str::from_utf8(&contents[0]).ok().and_then(|text| text.parse().ok());
        number.filter(|_| contents[0] == contents[1]).ok_or_else(|| "they differ".to_owned())
    }

    #[test]
    fn a_broken_replacement_keeps_the_former_value_until_it_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["certificate", "key"].map(|name| folder.path().join(name));
        assert!(Renewable::load("the pair", paths.to_vec(), parse).unwrap_err().starts_with("cannot read"));
        let pair = Renewable::expect("the pair", paths.to_vec(), parse);
        assert!(pair.get().unwrap_err().starts_with("cannot read"));
        let after = |file: usize, content: &str| {
            fs::write(&paths[file], content).unwrap();
            pair.renew();
            (pair.get().ok().map(|number| *number), pair.problem().is_some())
        };
        assert_eq!(after(0, "1"), (None, true));
        assert_eq!(after(1, "\u{feff}1"), (Some(1), false));
        let first = pair.get().unwrap();
        assert_eq!(after(0, "2"), (Some(1), true));
        assert_eq!(after(0, "1"), (Some(1), false));
        assert!(Arc::ptr_eq(&first, &pair.get().unwrap()), "the same content is not a replacement");
        assert_eq!(after(0, "2"), (Some(1), true));
        assert_eq!(after(1, "2"), (Some(2), false));
    }

    #[tokio::test]
    async fn a_followed_value_is_replaced_and_has_its_problem_until_it_is_dropped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "1").unwrap();
        let pair = Renewable::load("the pair", vec![file.path().to_owned(); 2], parse).unwrap().followed();
        let first = pair.get().unwrap();
        fs::write(&file, "2").unwrap();
        pair.replacement_of(&first).await;
        assert_eq!(*pair.get().unwrap(), 2);

        fs::write(&file, "half a ke").unwrap();
        pair.renew();
        let reported = Vec::from_iter(problems().iter().map(Problem::to_string));
        assert_eq!(reported, ["cannot use the replacement of the pair, so the former one stays in use: they differ"]);
        drop(pair);
        while !problems().is_empty() {
            tokio::task::yield_now().await;
        }
    }
}
