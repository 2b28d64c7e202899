//! Reads the bodies and queries of requests as people write them.
//!
//! Names can have any spelling, such as `dryRun`. Unknown ones are ignored, because clients of the reference interface send some,
//! and the response has a warning about each. Start at [`Json`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use abide_input::names::{closest, respell};
use abide_input::shape::{self, ITEM, Shape};
use abide_input::text::in_utf8;
use axum::body::{Body, Bytes};
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{FromRequest, FromRequestParts, OptionalFromRequest, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{HeaderValue, Uri, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

/// The limits of the warnings in one response.
const WARNINGS_MAX: usize = 10;
const WARNING_CHARACTERS_MAX: usize = 300;

/// What is probably not meant in a request. As in Kubernetes, each is a header `warning` of the response.
#[derive(Debug, Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    pub(crate) fn add(&self, text: &str) {
        let mut warnings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if warnings.len() < WARNINGS_MAX {
            let is_plain = |c: &char| (' '..='~').contains(c) && !['"', '\\'].contains(c);
            let plain = text
                .chars()
                .map(|c| Some(c).filter(is_plain).unwrap_or('?'));
            warnings.push(plain.take(WARNING_CHARACTERS_MAX).collect());
        }
    }

    fn add_unknown(&self, kind: &str, name: &str, known: &[&str]) {
        let hint = closest(name, known.iter().copied()).map(|it| format!("; did you mean `{it}`?"));
        self.add(&format!(
            "ignoring the unknown {kind} `{name}`{}",
            hint.unwrap_or_default()
        ));
    }

    fn of(parts: &Parts) -> Self {
        parts.extensions.get().cloned().unwrap_or_default()
    }
}

/// Adds the warnings about a request to its response.
pub(crate) async fn warn(mut request: Request, next: Next) -> Response {
    let (warnings, path) = (Warnings::default(), request.uri().path().to_owned());
    request.extensions_mut().insert(warnings.clone());
    let mut response = next.run(request).await;
    let warnings = warnings.0.lock().unwrap_or_else(PoisonError::into_inner);
    for warning in warnings
        .iter()
        .filter(|_| response.status().is_success())
        .collect::<Vec<_>>()
    {
        tracing::warn!(path, "{warning}");
        let value = HeaderValue::try_from(format!("299 - \"{warning}\""));
        (response.headers_mut()).append(header::WARNING, value.expect("warnings are plain"));
    }
    response
}

/// A body in JSON.
#[derive(Debug, Default)]
pub(crate) struct Json<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        axum::Json(self.0).into_response()
    }
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = JsonRejection;

    async fn from_request(request: Request, state: &S) -> Result<Self, JsonRejection> {
        let request = corrected(request, shape::at::<T>).await?;
        let axum::Json(body) =
            <axum::Json<T> as FromRequest<S>>::from_request(request, state).await?;
        Ok(Self(body))
    }
}

impl<T: DeserializeOwned, S: Send + Sync> OptionalFromRequest<S> for Json<T> {
    type Rejection = JsonRejection;

    async fn from_request(request: Request, state: &S) -> Result<Option<Self>, JsonRejection> {
        let request = corrected(request, shape::at::<T>).await?;
        let body = <axum::Json<T> as OptionalFromRequest<S>>::from_request(request, state).await?;
        Ok(body.map(|axum::Json(body)| Self(body)))
    }
}

/// The request with the documented names, and without a byte order mark.
async fn corrected(
    request: Request,
    shape_at: fn(&[&str]) -> Shape,
) -> Result<Request, JsonRejection> {
    let (parts, body) = request.into_parts();
    let bytes = Bytes::from_request(Request::new(body), &()).await?;
    let text = in_utf8(&bytes);
    let warnings = Warnings::of(&parts);
    let json = serde_json::from_slice(&text).ok();
    let body = match json.and_then(|json| Corrector { shape_at, warnings }.value(json, &[])) {
        Some(json) => Body::from(json.get().to_owned()),
        None => Body::from(text.into_owned()),
    };
    Ok(Request::from_parts(parts, body))
}

/// Corrects names. The other text stays as it is, because handlers receive some of it.
struct Corrector {
    shape_at: fn(&[&str]) -> Shape,
    warnings: Warnings,
}

impl Corrector {
    /// `None` if nothing has to change.
    fn value(&self, json: &RawValue, path: &[&str]) -> Option<Box<RawValue>> {
        match (self.shape_at)(path) {
            Shape::Fields(known) => self.object(json, path, known),
            Shape::List => self.list(json, &[path, &[ITEM]].concat()),
            Shape::Choices(known) => {
                let written: &str = serde_json::from_str(json.get()).ok()?;
                to_raw_value(respell(written, known).filter(|it| *it != written)?).ok()
            }
            Shape::Other => None,
        }
    }

    fn list(&self, json: &RawValue, path: &[&str]) -> Option<Box<RawValue>> {
        let Shape::Fields(known) = (self.shape_at)(path) else {
            return None;
        };
        let items: Vec<&RawValue> = serde_json::from_str(json.get()).ok()?;
        let changed: Vec<_> = items
            .iter()
            .map(|item| self.object(item, path, known))
            .collect();
        changed.iter().flatten().next()?;
        let items = (changed.iter().zip(items)).map(|(new, old)| new.as_deref().unwrap_or(old));
        to_raw_value(&items.collect::<Vec<_>>()).ok()
    }

    fn object(&self, json: &RawValue, path: &[&str], known: &[&str]) -> Option<Box<RawValue>> {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json.get()).ok()?;
        let (mut corrected, mut has_changed) = (BTreeMap::new(), false);
        for (written, value) in &fields {
            let name = respell(written, known).filter(|name| {
                name == written || !(fields.contains_key(*name) || corrected.contains_key(name))
            });
            if name.is_none() && value.get() != "null" {
                self.warnings.add_unknown("field", written, known);
            }
            let changed = name.and_then(|name| self.value(value, &[path, &[name]].concat()));
            let name = name.unwrap_or(written);
            has_changed |= changed.is_some() || name != written;
            corrected.insert(name, changed.unwrap_or_else(|| (*value).to_owned()));
        }
        to_raw_value(&has_changed.then_some(corrected)?).ok()
    }
}

/// The parameters of a URL.
#[derive(Debug)]
pub(crate) struct Query<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = QueryRejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, QueryRejection> {
        let mut uri = parts.uri.clone();
        if let (Some(query), Shape::Fields(known)) = (uri.query(), shape::at::<T>(&[])) {
            let pairs = query
                .split('&')
                .filter(|pair| !pair.is_empty())
                .map(|pair| {
                    let (written, value) = pair.split_at(pair.find('=').unwrap_or(pair.len()));
                    let name = respell(written, known).unwrap_or_else(|| {
                        Warnings::of(parts).add_unknown("parameter", written, known);
                        written
                    });
                    [name, value].concat()
                });
            let corrected = format!("/?{}", pairs.collect::<Vec<_>>().join("&"));
            uri = Uri::try_from(corrected).unwrap_or(uri);
        }
        Ok(Self(axum::extract::Query::try_from_uri(&uri)?.0))
    }
}
