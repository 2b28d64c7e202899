//! An S3 server in memory whose requests fail and whose objects are damaged as a test orders.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::sync::Arc;

use abide_snapshots::{Destination, RetryPolicy, StoreSettings};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// When all objects were written, in milliseconds since 1970.
pub(crate) const MODIFIED_AT: u64 = 1_767_225_600_000;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) enum Fault {
    /// The request has no effect.
    #[default]
    Refused,
    /// It takes effect, and the answer is an error.
    ErrorReply,
    /// It takes effect, and the connection ends before the last byte of the answer.
    CutReply,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Damage {
    Missing,
    Truncated,
    Flipped,
    /// Flipped, without a change in listings.
    Decayed,
    /// Reads fail until the object is written again.
    Unreadable,
}

/// How a bucket treats the checksums of uploads.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) enum Checksums {
    #[default]
    Optional,
    /// As with Object Lock.
    Demanded,
    Rejected,
}

#[derive(Clone)]
pub(crate) struct Object {
    pub(crate) content: Vec<u8>,
    tag: usize,
    is_readable: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Bucket {
    pub(crate) objects: BTreeMap<String, Object>,
    /// The methods and keys of the requests since [`Bucket::fail`].
    pub(crate) requests: Vec<String>,
    pub(crate) checksums: Checksums,
    /// Whether `If-Match` must lack the quotes of the ETag, as in Ceph.
    pub(crate) wants_bare_tags: bool,
    /// The keys of the uploads that were refused because they had a checksum, or because they had none.
    pub(crate) refused: Vec<String>,
    failing: Range<usize>,
    fault: Fault,
    writes: usize,
    parts: BTreeMap<String, Vec<u8>>,
    delay: Option<Arc<Delay>>,
}

/// Keeps one request waiting before it takes effect.
#[derive(Default)]
struct Delay {
    request: usize,
    begun: Notify,
    ended: Notify,
}

/// Runs `operation`, and runs `other` while the request with the number `at` is delayed. Returns both results, or `None`
/// if the operation has fewer requests.
pub(crate) async fn interrupt<A, B>(
    bucket: &Mutex<Bucket>,
    at: usize,
    operation: impl Future<Output = A>,
    other: impl Future<Output = B>,
) -> Option<(A, B)> {
    let request = bucket.lock().requests.len() + at;
    let delay = Arc::new(Delay { request, ..Delay::default() });
    bucket.lock().delay = Some(Arc::clone(&delay));
    let mut operation = Box::pin(operation);
    tokio::select! {
        () = delay.begun.notified() => {}
        _ = &mut operation => {
            bucket.lock().delay = None;
            return None;
        }
    }
    let result = other.await;
    delay.ended.notify_one();
    Some((operation.await, result))
}

/// Starts a server. Its client repeats a failed request `retries` times.
pub(crate) fn start(retry: RetryPolicy) -> (Arc<Mutex<Bucket>>, Destination) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = StoreSettings {
        aws_region: Some("us-east-1".to_owned()),
        aws_endpoint_url: Some(format!("http://{}", listener.local_addr().unwrap())),
        aws_access_key_id: Some("key".to_owned()),
        aws_secret_access_key: Some("secret".to_owned()),
        aws_session_token: None,
        aws_allow_http: true,
        retry,
    };
    let bucket = Arc::<Mutex<Bucket>>::default();
    let served = Arc::clone(&bucket);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let bucket = Arc::clone(&served);
            std::thread::spawn(move || while serve(&mut stream, &bucket).is_some() {});
        }
    });
    (bucket, Destination::open("s3://abide", &settings).unwrap())
}

struct Request {
    method: String,
    key: String,
    /// Headers and the parameters of the query.
    fields: BTreeMap<String, String>,
    body: Vec<u8>,
}

fn read(stream: &mut BufReader<TcpStream>) -> Option<Request> {
    let lines = stream.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let mut words = head.first()?.split(' ');
    let method = words.next()?.to_owned();
    let url = reqwest::Url::parse(&format!("http://localhost{}", words.next()?)).ok()?;
    let mut fields: BTreeMap<_, _> = url.query_pairs().into_owned().collect();
    let headers = head.iter().filter_map(|line| line.split_once(": "));
    fields.extend(headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut body = vec![0; fields.get("content-length").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).ok()?;
    let key = url.path().strip_prefix("/abide/").unwrap_or_default().to_owned();
    Some(Request { method, key, fields, body })
}

/// Answers one request. Returns `None` to close the connection.
fn serve(stream: &mut BufReader<TcpStream>, bucket: &Mutex<Bucket>) -> Option<()> {
    let request = read(stream)?;
    let number = bucket.lock().requests.len();
    let delay = bucket.lock().delay.take_if(|delay| delay.request == number);
    if let Some(delay) = delay {
        delay.begun.notify_one();
        futures::executor::block_on(delay.ended.notified());
    }
    let mut bucket = bucket.lock();
    let fault = bucket.failing.contains(&bucket.requests.len()).then_some(bucket.fault);
    bucket.requests.push(format!("{} {}", request.method, request.key));
    let answer = (fault != Some(Fault::Refused)).then(|| bucket.answer(&request));
    let (status, body) = answer.filter(|_| fault != Some(Fault::ErrorReply)).unwrap_or((500, Vec::new()));
    let tag = bucket.objects.get(&request.key).map_or(0, |object| object.tag);
    let length = body.len();
    drop(bucket);
    let head = format!(
        "HTTP/1.1 {status} X\r\netag: \"{tag}\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\ncontent-length: {length}\r\n\r\n"
    );
    let response = [head.into_bytes(), body].concat();
    let is_cut = fault == Some(Fault::CutReply);
    stream.get_mut().write_all(&response[..response.len() - usize::from(is_cut)]).ok()?;
    (!is_cut).then_some(())
}

impl Bucket {
    /// Lets the requests with these numbers fail. The next one has the number 0.
    pub(crate) fn fail(&mut self, failing: Range<usize>, fault: Fault) {
        self.requests = Vec::new();
        self.failing = failing;
        self.fault = fault;
    }

    /// Ends the failures. Returns the first request that has failed.
    pub(crate) fn heal(&mut self) -> Option<String> {
        self.requests.get(std::mem::take(&mut self.failing).start).cloned()
    }

    pub(crate) fn damage(&mut self, key: &str, damage: Damage) {
        let object = self.objects.get_mut(key).unwrap();
        if matches!(damage, Damage::Truncated | Damage::Flipped) {
            object.tag += 1_000_000;
        }
        match damage {
            Damage::Missing => drop(self.objects.remove(key)),
            Damage::Truncated => object.content.truncate(10),
            // A digit stays a digit, so that a document can still be parsed.
            Damage::Flipped | Damage::Decayed => {
                *object.content.iter_mut().rfind(|byte| byte.is_ascii_digit()).unwrap() ^= 1
            }
            Damage::Unreadable => object.is_readable = false,
        }
    }

    fn answer(&mut self, request: &Request) -> (u16, Vec<u8>) {
        let Request { method, key, fields, body } = request;
        let has = |name: &str| fields.contains_key(name);
        if let Some(message) = self.checksum_problem(request) {
            self.refused.push(key.clone());
            return (
                400,
                format!("<Error><Code>InvalidRequest</Code><Message>{message}</Message></Error>").into_bytes(),
            );
        }
        let object = self.objects.get(key);
        let quote = if self.wants_bare_tags { "" } else { "\"" };
        let is_changed = |tag: &String| object.is_none_or(|object| format!("{quote}{}{quote}", object.tag) != *tag);
        let mut xml = String::new();
        match (method.as_str(), object) {
            ("GET", _) if has("prefix") => xml = self.list(&fields["prefix"]),
            ("GET", None) => return (404, Vec::new()),
            ("GET", Some(object)) if object.is_readable => return (200, object.content.clone()),
            ("GET", _) => return (500, Vec::new()),
            ("PUT", Some(_)) if has("if-none-match") => return (412, Vec::new()),
            ("PUT", _) if fields.get("if-match").is_some_and(is_changed) => {
                return (412, Vec::new());
            }
            ("PUT", _) if has("partNumber") => drop(self.parts.insert(fields["partNumber"].clone(), body.clone())),
            ("PUT", _) if has("x-amz-copy-source") => {
                let (_, source) = fields["x-amz-copy-source"].split_once("abide/").unwrap();
                let Some(source) = self.objects.get(source) else {
                    return (404, Vec::new());
                };
                self.write(key, source.content.clone());
            }
            ("PUT", _) => {
                self.write(key, body.clone());
                return (200, Vec::new());
            }
            ("POST", _) if has("delete") => {
                for rest in String::from_utf8_lossy(body).split("<Key>").skip(1) {
                    let key = rest.split('<').next().unwrap();
                    self.objects.remove(key);
                    xml += &format!("<Deleted><Key>{key}</Key></Deleted>");
                }
            }
            ("POST", _) if has("uploadId") => {
                self.write(key, self.parts.values().cloned().collect::<Vec<_>>().concat());
                xml = format!("<ETag>{}</ETag>", self.writes);
            }
            // Begins or aborts an upload in parts.
            _ => {
                self.parts.clear();
                xml += "<UploadId>1</UploadId>";
            }
        }
        (200, format!("<Result>{xml}</Result>").into_bytes())
    }

    fn checksum_problem(&self, request: &Request) -> Option<&'static str> {
        let has_checksum = request.fields.keys().any(|name| name.starts_with("x-amz-checksum-"));
        match self.checksums {
            Checksums::Demanded if request.method == "PUT" && !has_checksum => {
                Some("Content-MD5 OR x-amz-checksum- HTTP header is required with Object Lock parameters")
            }
            Checksums::Rejected if has_checksum && !request.fields.contains_key("delete") => Some("Unsupported header"),
            _ => None,
        }
    }

    fn write(&mut self, key: &str, content: Vec<u8>) {
        self.writes += 1;
        let object = Object { content, tag: self.writes, is_readable: true };
        self.objects.insert(key.to_owned(), object);
    }

    fn list(&self, prefix: &str) -> String {
        let mut xml = String::new();
        for (key, object) in self.objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
            let size = object.content.len();
            let tag = object.tag;
            xml += &format!(
                "<Contents><Key>{key}</Key><Size>{size}</Size><ETag>{tag}</ETag><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            );
        }
        xml
    }
}
