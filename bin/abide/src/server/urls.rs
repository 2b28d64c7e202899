//! The URLs at which the nodes of a cluster offer the same API. Start at [`Urls::send`].

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_input::address;
use reqwest::{RequestBuilder, Response};

use crate::failure::Failure;

/// At least one URL.
#[derive(Debug)]
pub(super) struct Urls {
    all: Vec<String>,
    /// The index of the URL that has responded last.
    current: AtomicUsize,
}

impl Urls {
    /// Reads URLs that are separated by commas.
    pub(super) fn parse(list: &str, usual_port: u16) -> Result<Self, Failure> {
        let all = list.split(',').map(|url| base(url, usual_port));
        Ok(Self { all: all.collect::<Result<_, _>>()?, current: AtomicUsize::new(0) })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(String::as_str)
    }

    /// The URL with which requests are built.
    pub(super) fn first(&self) -> &str {
        &self.all[0]
    }

    /// Sends a request to the first node that accepts a connection. A request that may have arrived is never repeated.
    pub(super) async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let (client, request) = request.build_split();
        let request = request?;
        let path = request.url().as_str().strip_prefix(self.first());
        let Some(path) = path.filter(|_| self.all.len() > 1).map(str::to_owned) else {
            return client.execute(request).await;
        };
        let at = |index: usize, mut request: reqwest::Request| {
            if let Ok(url) = format!("{}{path}", self.all[index]).parse() {
                *request.url_mut() = url;
            }
            client.execute(request)
        };
        let mut index = self.current.load(Ordering::Relaxed);
        for _ in 1..self.all.len() {
            let Some(copy) = request.try_clone() else {
                break;
            };
            match at(index, copy).await {
                Err(error) if error.is_connect() => index = (index + 1) % self.all.len(),
                result => return result,
            }
            self.current.store(index, Ordering::Relaxed);
        }
        at(index, request).await
    }
}

impl fmt::Display for Urls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.all.join(", "))
    }
}

/// The URL without a slash at its end.
pub(crate) fn base(url: &str, usual_port: u16) -> Result<String, Failure> {
    let parsed = address::url(url).map_err(|error| Failure::Usage {
        message: format!("invalid URL '{url}': {error}"),
        hint: format!("use a URL such as http://localhost:{usual_port}"),
    })?;
    // Requests write a URL in its normal form, for example without the port 80.
    let url = parsed.to_string();
    let url = reqwest::Url::parse(&url).map_or(url, String::from);
    Ok(url.trim_end_matches('/').to_owned())
}
