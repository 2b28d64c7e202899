//! Reads the bodies and queries of requests as people write them.
//!
//! Names can have any spelling, such as `dryRun`, and numbers and flags can be in quotes. An unknown name is an error
//! in a change, which [`Strict`] marks. A read ignores it, and the response has a warning. Start at [`Json`].

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError};

use abide_input::names::{closest, respell};
use abide_input::number;
use abide_input::shape::{self, ITEM, Shape};
use abide_input::text::{excerpt, in_utf8};
use axum::body::{Body, Bytes};
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{FromRequest, FromRequestParts, OptionalFromRequest, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{HeaderValue, StatusCode, Uri, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

/// The limits of the warnings in one response.
const WARNINGS_MAX: usize = 10;
const WARNING_CHARACTERS_MAX: usize = 300;

/// Marks a request that changes something, so that an unknown field is an error.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Strict {
    /// The fields that are ignored at the top of the body, or of its items.
    pub(crate) shown_fields: &'static [&'static str],
}

/// Why a body or a query cannot be read.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) status: StatusCode,
    pub(crate) text: String,
}

impl From<JsonRejection> for Rejection {
    fn from(rejection: JsonRejection) -> Self {
        let text = match (&rejection, rejection.source()) {
            (JsonRejection::JsonDataError(_), Some(cause)) => described("field", cause),
            (JsonRejection::JsonSyntaxError(_), Some(cause)) => format!("invalid JSON: {cause}"),
            _ => rejection.body_text(),
        };
        let status = rejection.status();
        Self { status, text }
    }
}

impl From<QueryRejection> for Rejection {
    fn from(rejection: QueryRejection) -> Self {
        let text = rejection.source().map(|cause| described("parameter", cause));
        Self { status: rejection.status(), text: text.unwrap_or_else(|| rejection.body_text()) }
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        (self.status, self.text).into_response()
    }
}

/// Rewrites an error of the form `path: cause at line 1 column 2`. The position is in the corrected text, which the
/// client has never seen.
fn described(kind: &str, error: &dyn Error) -> String {
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").map_or(&*text, |(text, _)| text);
    match text.split_once(": ") {
        Some((_, cause)) if cause.starts_with("unknown field") => cause.to_owned(),
        Some((path, cause)) if !path.contains(' ') => format!("{kind} `{path}`: {cause}"),
        _ => text.to_owned(),
    }
}

/// Reads a whole number. The error is a complete message.
fn whole(kind: &str, name: &str, text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    number::within(text, range).map_err(|hint| format!("{kind} `{name}`: invalid number '{}': {hint}", excerpt(text)))
}

/// The error for an unknown field or parameter.
pub(crate) fn unknown(kind: &str, name: &str, known: &[&str]) -> String {
    let hint = match closest(name, known.iter().copied()) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None if known.is_empty() => format!("this request has no {kind}s"),
        None => format!("this request has {}", quoted(known)),
    };
    format!("unknown {kind} `{}`; {hint}", excerpt(name))
}

/// A list of names for a message.
pub(crate) fn quoted(names: &[&str]) -> String {
    format!("`{}`", names.join("`, `"))
}

/// What is probably not meant in a request. As in Kubernetes, each is a header `warning` of the response.
#[derive(Debug, Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    pub(crate) fn add(&self, text: &str) {
        let mut warnings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_plain = |c: &char| (' '..='~').contains(c) && !['"', '\\'].contains(c);
        let plain = text.chars().map(|c| Some(c).filter(is_plain).unwrap_or('?'));
        let warning = plain.take(WARNING_CHARACTERS_MAX).collect();
        if warnings.len() < WARNINGS_MAX && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    fn add_unknown(&self, kind: &str, name: &str, known: &[&str]) {
        let hint = closest(name, known.iter().copied()).map(|field| format!("; did you mean `{field}`?"));
        self.add(&format!("ignoring the unknown {kind} `{name}`{}", hint.unwrap_or_default()));
    }

    fn of(parts: &Parts) -> Self {
        parts.extensions.get().cloned().unwrap_or_default()
    }
}

/// Adds the warnings about a request to its response.
pub(crate) async fn warn(mut request: Request, next: Next) -> Response {
    let warnings = Warnings::default();
    let path = request.uri().path().to_owned();
    request.extensions_mut().insert(warnings.clone());
    let mut response = next.run(request).await;
    let warnings = warnings.0.lock().unwrap_or_else(PoisonError::into_inner);
    for warning in warnings.iter().filter(|_| response.status().is_success()).collect::<Vec<_>>() {
        tracing::warn!(path, "{warning}");
        let value = HeaderValue::try_from(format!("299 - \"{warning}\""));
        response.headers_mut().append(header::WARNING, value.expect("warnings are plain"));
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
    type Rejection = Rejection;

    async fn from_request(request: Request, state: &S) -> Result<Self, Rejection> {
        let request = corrected(request, shape::at::<T>).await?;
        let axum::Json(body) = <axum::Json<T> as FromRequest<S>>::from_request(request, state).await?;
        Ok(Self(body))
    }
}

impl<T: DeserializeOwned, S: Send + Sync> OptionalFromRequest<S> for Json<T> {
    type Rejection = Rejection;

    async fn from_request(request: Request, state: &S) -> Result<Option<Self>, Rejection> {
        let request = corrected(request, shape::at::<T>).await?;
        let body = <axum::Json<T> as OptionalFromRequest<S>>::from_request(request, state).await?;
        Ok(body.map(|axum::Json(body)| Self(body)))
    }
}

/// The request with the documented names, and without a byte order mark.
async fn corrected(request: Request, shape_at: fn(&[&str]) -> Shape) -> Result<Request, Rejection> {
    let (parts, body) = request.into_parts();
    let bytes =
        Bytes::from_request(Request::from_parts(parts.clone(), body), &()).await.map_err(JsonRejection::from)?;
    let text = in_utf8(&bytes);
    let strict = parts.extensions.get().copied();
    let corrector = Corrector { shape_at, strict, warnings: Warnings::of(&parts), error: OnceCell::new() };
    let json = serde_json::from_slice(&text).ok();
    let body = match json.and_then(|json| corrector.value(json, &[])) {
        Some(json) => Body::from(json.get().to_owned()),
        None => Body::from(text.into_owned()),
    };
    match corrector.error.into_inner() {
        Some(text) => Err(Rejection { status: StatusCode::UNPROCESSABLE_ENTITY, text }),
        None => Ok(Request::from_parts(parts, body)),
    }
}

/// Corrects names and the types of single values, and removes unknown fields. The other text stays as it is, because
/// handlers receive some of it.
struct Corrector {
    shape_at: fn(&[&str]) -> Shape,
    strict: Option<Strict>,
    warnings: Warnings,
    /// The first unknown field or invalid number.
    error: OnceCell<String>,
}

impl Corrector {
    /// `None` if nothing has to change.
    fn value(&self, json: &RawValue, path: &[&str]) -> Option<Box<RawValue>> {
        match (self.shape_at)(path) {
            Shape::Fields(known) => self.object(json, path, known),
            Shape::List => self.list(json, &[path, &[ITEM]].concat()),
            Shape::Choices(known) => {
                let written: &str = serde_json::from_str(json.get()).ok()?;
                to_raw_value(respell(written, known).filter(|respelled| *respelled != written)?).ok()
            }
            Shape::Whole { min, max } if json.get() != "null" => {
                let quoted = serde_json::from_str::<String>(json.get());
                let written = quoted.as_deref().unwrap_or(json.get());
                let name = path.join(".").replace(&format!("{ITEM}."), "");
                let number = whole("field", &name, written, min..=max);
                let number = number.map_err(|text| self.error.set(text)).ok()?;
                to_raw_value(&number).ok().filter(|raw| raw.get() != json.get())
            }
            Shape::Flag => {
                let written: &str = serde_json::from_str(json.get()).ok()?;
                to_raw_value(&written.to_ascii_lowercase().parse::<bool>().ok()?).ok()
            }
            Shape::Whole { .. } | Shape::Other => None,
        }
    }

    fn list(&self, json: &RawValue, path: &[&str]) -> Option<Box<RawValue>> {
        let Shape::Fields(known) = (self.shape_at)(path) else {
            return None;
        };
        let items: Vec<&RawValue> = serde_json::from_str(json.get()).ok()?;
        let changed: Vec<_> = items.iter().map(|item| self.object(item, path, known)).collect();
        changed.iter().flatten().next()?;
        let items = changed.iter().zip(items).map(|(new, old)| new.as_deref().unwrap_or(old));
        to_raw_value(&items.collect::<Vec<_>>()).ok()
    }

    fn object(&self, json: &RawValue, path: &[&str], known: &[&str]) -> Option<Box<RawValue>> {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json.get()).ok()?;
        let mut corrected = BTreeMap::new();
        let mut has_changed = false;
        for (written, value) in &fields {
            let name = respell(written, known)
                .filter(|name| name == written || !(fields.contains_key(*name) || corrected.contains_key(name)));
            let Some(name) = name else {
                self.note_unknown(written, value, path, known);
                has_changed = true;
                continue;
            };
            let changed = self.value(value, &[path, &[name]].concat());
            has_changed |= changed.is_some() || name != written;
            corrected.insert(name, changed.unwrap_or_else(|| (*value).to_owned()));
        }
        to_raw_value(&has_changed.then_some(corrected)?).ok()
    }

    fn note_unknown(&self, name: &str, value: &RawValue, path: &[&str], known: &[&str]) {
        // Generated clients send `null` for each field that they do not use. In a known field, it can remove a limit.
        if value.get() == "null" && closest(name, known.iter().copied()).is_none() {
            return;
        }
        let Some(Strict { shown_fields }) = self.strict else {
            self.warnings.add_unknown("field", name, known);
            return;
        };
        let is_at_top = path.iter().all(|part| *part == ITEM);
        if !is_at_top || respell(name, shown_fields).is_none() {
            self.error.get_or_init(|| unknown("field", name, known));
        }
    }
}

/// The parameters of a URL.
#[derive(Debug)]
pub(crate) struct Query<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Rejection> {
        Self::beside(parts, &[])
    }
}

/// A query with the parameters of two types.
pub(crate) struct Queries<A, B>(pub(crate) A, pub(crate) B);

impl<A: DeserializeOwned, B: DeserializeOwned, S: Sync> FromRequestParts<S> for Queries<A, B> {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Rejection> {
        let [first, second] = [shape::at::<A>(&[]), shape::at::<B>(&[])].map(|shape| match shape {
            Shape::Fields(names) => names,
            _ => &[],
        });
        Ok(Self(Query::beside(parts, second)?.0, Query::beside(parts, first)?.0))
    }
}

impl<T: DeserializeOwned> Query<T> {
    /// `others` are parameters that the route knows although `T` lacks them.
    fn beside(parts: &mut Parts, others: &'static [&'static str]) -> Result<Self, Rejection> {
        let mut uri = parts.uri.clone();
        if let (Some(query), Shape::Fields(known)) = (uri.query(), shape::at::<T>(&[])) {
            let mut pairs = form_urlencoded::Serializer::new(String::new());
            for (written, value) in form_urlencoded::parse(query.as_bytes()) {
                let name = respell(&written, known);
                if name.is_none() && respell(&written, others).is_none() {
                    Warnings::of(parts).add_unknown("parameter", &written, known);
                }
                match name.map(|name| (name, shape::at::<T>(&[name]))) {
                    Some((name, Shape::Whole { min, max })) => {
                        let number = whole("parameter", name, &value, min..=max);
                        let number = number.map_err(|text| Rejection { status: StatusCode::BAD_REQUEST, text })?;
                        pairs.append_pair(name, &number.to_string())
                    }
                    _ => pairs.append_pair(name.unwrap_or(&written), &value),
                };
            }
            let corrected = format!("/?{}", pairs.finish());
            uri = Uri::try_from(corrected).unwrap_or(uri);
        }
        Ok(Self(axum::extract::Query::try_from_uri(&uri)?.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_has_only_characters_that_a_header_can_have() {
        let warnings = Warnings::default();
        warnings.add_unknown("field", "\n\"ü", &["query"]);
        assert_eq!(*warnings.0.lock().expect("no panic"), ["ignoring the unknown field `???`"]);
    }
}
