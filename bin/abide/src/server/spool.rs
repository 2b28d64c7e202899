//! The rows of a query in a temporary file, so that memory does not grow with them. Start at [`Spool::of`].
//!
//! One query reads all rows. Pages would each scan the whole table, and `ORDER BY` with a large `LIMIT` exhausts the
//! memory for queries in Restate.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::marker::PhantomData;

use reqwest::Method;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use super::{Server, retry};
use crate::failure::Failure;

/// Reads a response of the form `{"rows": […]}` row by row.
pub(crate) struct Spool<Row> {
    file: BufReader<File>,
    pub(crate) total: usize,
    row: PhantomData<Row>,
}

impl<Row: DeserializeOwned> Spool<Row> {
    /// Fails unless the response is complete.
    pub(crate) async fn of(server: &Server, query: &str) -> Result<Self, Failure> {
        let body = json!({ "query": query });
        let mut response = retry(|| server.transfer(Method::POST, "/query", |request| request.json(&body))).await?;
        let store = async {
            let mut file = tempfile::tempfile()?;
            while let Some(chunk) = response.chunk().await.map_err(io::Error::other)? {
                file.write_all(&chunk)?;
            }
            Self::open(file)
        };
        store.await.map_err(Failure::cannot("receive the rows of a query"))
    }

    /// Counts the rows, and checks that the response is complete.
    pub(crate) fn open(file: File) -> io::Result<Self> {
        let mut spool = Self { file: BufReader::new(file), total: 0, row: PhantomData };
        spool.rewind()?;
        while spool.read::<IgnoredAny>()?.is_some() {
            spool.total += 1;
        }
        let mut end = String::new();
        spool.file.read_to_string(&mut end)?;
        if end.split_whitespace().collect::<String>() != "]}" {
            return Err(io::Error::other(format!("the query failed after its first rows: {end}")));
        }
        spool.rewind()?;
        Ok(spool)
    }

    fn rewind(&mut self) -> io::Result<()> {
        self.file.rewind()?;
        self.file.skip_until(b'[').map(drop)
    }

    fn read<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        loop {
            match self.file.fill_buf()?.first().copied() {
                Some(b']') => return Ok(None),
                Some(byte) if byte == b',' || byte.is_ascii_whitespace() => self.file.consume(1),
                _ => return Ok(Some(T::deserialize(&mut serde_json::Deserializer::from_reader(&mut self.file))?)),
            }
        }
    }
}

impl<Row: DeserializeOwned> Iterator for Spool<Row> {
    type Item = Result<Row, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().map_err(Failure::cannot("read a row of a query")).transpose()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn open<Row: DeserializeOwned>(response: &str) -> io::Result<Spool<Row>> {
        let mut file = tempfile::tempfile()?;
        file.write_all(response.as_bytes())?;
        Spool::open(file)
    }

    #[test]
    fn an_incomplete_response_is_an_error() {
        let start = r#"{"rows":[{"service_key":"a","bytes":1}"#;
        assert!(open::<IgnoredAny>(&format!("{start}]}}")).is_ok());
        for end in ["", ",", "]", r#"],"error":"timed out"}"#] {
            assert!(open::<IgnoredAny>(&format!("{start}{end}")).is_err(), "{end}");
        }
    }
}
