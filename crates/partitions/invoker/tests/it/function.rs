//! Attempts in AWS Lambda functions, against a server that checks the signatures of requests.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crate::support::*;
use abide_invoker::{DiscoverRequest, Environment, Invoker, InvokerOptions};
use abide_schema::{HttpVersion, Schema};
use abide_service_protocol::RawEntry;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use expect_test::expect;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use ring::{digest, hmac};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

const FUNCTION: &str = "arn:aws:lambda:eu-central-1:123456789012:function:shop:$LATEST";
const ROLE: &str = "arn:aws:iam::123456789012:role/caller";

/// A local replacement of AWS.
#[derive(Default)]
struct Aws {
    /// The status and body that the next calls get instead of a result.
    refusals: Mutex<Vec<(u16, &'static str)>>,
    assumed: AtomicUsize,
    /// The size of the last event.
    event_bytes: AtomicUsize,
}

impl Aws {
    async fn start(self: &Arc<Self>) -> String {
        // Fails if another test of this process has done it.
        #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let aws = self.clone();
        tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                let aws = aws.clone();
                let service = service_fn(move |request| aws.clone().respond(request));
                let connection =
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service);
                tokio::spawn(connection);
            }
        });
        format!("http://{address}")
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        if head.uri.path() == "/" {
            check_signature(&head, &body, "KEY", "secret");
            assert!(body.starts_with(b"Action=AssumeRole&"));
            self.assumed.fetch_add(1, Ordering::Relaxed);
            let text = "<AssumeRoleResponse xmlns='https://sts.amazonaws.com/doc/2011-06-15/'><AssumeRoleResult><Credentials><AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>other</SecretAccessKey><SessionToken>token</SessionToken></Credentials></AssumeRoleResult></AssumeRoleResponse>";
            return Ok(Response::new(text.into()));
        }
        assert_eq!(
            head.uri.path(),
            "/2015-03-31/functions/arn%3Aaws%3Alambda%3Aeu%2Dcentral%2D1%3A123456789012%3Afunction%3Ashop%3A%24LATEST/invocations"
        );
        match head.headers.get("x-amz-security-token") {
            None => check_signature(&head, &body, "KEY", "secret"),
            Some(token) => {
                assert_eq!(token, "token");
                check_signature(&head, &body, "ROLE", "other");
            }
        }
        self.event_bytes.store(body.len(), Ordering::Relaxed);
        let is_too_large = body.len() > (6 << 20);
        let refusal = self.refusals.lock().unwrap().pop().or(is_too_large.then_some((413, "")));
        if let Some((status, text)) = refusal {
            let mut response = Response::builder().status(status);
            if status == 200 {
                response = response.header("x-amz-function-error", "Unhandled");
            }
            if text.ends_with("Exception") {
                response = response.header("x-amzn-errortype", text);
            }
            return Ok(response.body(text.into()).unwrap());
        }
        let event: Value = serde_json::from_slice(&body).unwrap();
        Ok(Response::new(result(&event).to_string().into()))
    }
}

/// The result of the function: an endpoint in request-response mode.
fn result(event: &Value) -> Value {
    let (content_type, body) = match event["path"].as_str().unwrap() {
        "/discover" => {
            let manifest = manifest_json("REQUEST_RESPONSE", 8).to_string();
            let content_type = json!("application/vnd.restate.endpointmanifest.v4+json");
            (content_type, manifest.into())
        }
        "/health" => (json!("text/plain"), Bytes::new()),
        path => {
            assert_eq!(path, "/invoke/Object/h");
            let request = STANDARD.decode(event["body"].as_str().unwrap()).unwrap();
            assert!(request.ends_with(b"in"), "the whole journal is sent");
            (event["headers"]["content-type"].clone(), join([output("done"), end()]))
        }
    };
    json!({
        "statusCode": 200,
        "headers": {"content-type": content_type},
        "body": STANDARD.encode(body),
        "isBase64Encoded": true,
    })
}

/// Calculates the signature as the documentation of AWS describes it.
fn check_signature(head: &Parts, body: &[u8], key_id: &str, secret: &str) {
    let header = |name: &str| head.headers[name].to_str().unwrap();
    let authorization = header("authorization").replace(',', "");
    let field = |name: &str| {
        let mut fields = authorization.split(' ');
        fields.find_map(|field| field.strip_prefix(name)).unwrap()
    };
    let (found_key_id, scope) = field("Credential=").split_once('/').unwrap();
    assert_eq!(found_key_id, key_id);
    let signed = field("SignedHeaders=");
    assert!(signed.contains("host;x-amz-content-sha256;x-amz-date"), "{signed}");
    let headers: String = signed.split(';').map(|name| format!("{name}:{}\n", header(name))).collect();
    // All services except S3 encode the path twice.
    let path = head.uri.path().replace('%', "%25");
    let hash = |data: &[u8]| hex::encode(digest::digest(&digest::SHA256, data).as_ref());
    let canonical = format!("{}\n{path}\n\n{headers}\n{signed}\n{}", head.method, hash(body));
    let text = format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{}", header("x-amz-date"), hash(canonical.as_bytes()));
    let mut key = format!("AWS4{secret}").into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        let signer = hmac::Key::new(hmac::HMAC_SHA256, &key);
        key = hmac::sign(&signer, part.as_bytes()).as_ref().to_vec();
    }
    assert_eq!(hex::encode(&key), field("Signature="));
}

fn leader(url: &str) -> Leader {
    let environment = Environment::fixed(url, "KEY", "secret");
    Leader::with(FUNCTION, "REQUEST_RESPONSE", 8, HttpVersion::Http11, |options| {
        options.lambda = Arc::new(environment.into());
    })
}

#[tokio::test]
async fn a_handler_runs_in_a_function() {
    let aws = Arc::new(Aws::default());
    let mut leader = leader(&aws.start().await);
    expect![[r#"
        pinned v8
        Output(Value(b"done"))
        end
    "#]]
    .assert_eq(&leader.run("Object", "h").await);
}

#[tokio::test]
async fn failures_of_aws_and_of_the_function_are_reported() {
    let aws = Arc::new(Aws::default());
    let mut leader = leader(&aws.start().await);
    for (refusal, expected) in [
        ((429, ""), "RT0023"),
        ((413, ""), "RT0019"),
        (
            (403, r#"{"Message":"not authorized to perform: lambda:InvokeFunction"}"#),
            "AWS Lambda answered 403 Forbidden: not authorized to perform: lambda:InvokeFunction",
        ),
        (
            (200, r#"{"errorType":"Runtime.ExitError","errorMessage":"out of memory"}"#),
            "the function failed: Runtime.ExitError: out of memory",
        ),
    ] {
        aws.refusals.lock().unwrap().push(refusal);
        let transcript = leader.run("Object", "h").await;
        assert!(transcript.contains(expected), "{transcript}");
    }
    let mut attempt = leader.attempt("Object", "h");
    let large = Bytes::from(vec![0; 7 << 20]);
    attempt.journal.push(RawEntry::input(Vec::new(), large));
    let _handle = leader.start(attempt).await;
    let transcript = leader.transcript().await;
    assert!(transcript.contains("RT0019"), "{transcript}");
}

#[tokio::test]
async fn a_function_gets_as_much_state_as_fits_beside_the_journal() {
    let aws = Arc::new(Aws::default());
    let mut leader = leader(&aws.start().await);
    for input_bytes in [0, 3 << 20] {
        let mut attempt = leader.attempt("Object", "h");
        let input = [&vec![0; input_bytes][..], b"in"].concat();
        attempt.journal = vec![RawEntry::input(Vec::new(), input.into())];
        let entry = |number: u8| (Bytes::from(vec![number]), Bytes::from(vec![0; 100_000]));
        attempt.state = (0..60).map(entry).collect();
        let _handle = leader.start(attempt).await;
        let transcript = leader.transcript().await;
        assert!(transcript.ends_with("end\n"), "{transcript}");
        assert!(aws.event_bytes.load(Ordering::Relaxed) > 6_000_000);
    }
}

#[tokio::test]
async fn a_503_of_aws_counts_if_the_function_answers_its_probe() {
    let aws = Arc::new(Aws::default());
    let mut leader = leader(&aws.start().await);
    for (refusals, is_counted) in [(1, true), (2, false)] {
        *aws.refusals.lock().unwrap() = vec![(503, ""); refusals];
        let transcript = leader.run("Object", "h").await;
        assert!(transcript.contains("503"), "{transcript}");
        assert_eq!(!transcript.contains("NotStarted"), is_counted, "{transcript}");
    }
}

/// The errors are those of the operation `Invoke` in the API reference of AWS Lambda.
#[tokio::test]
async fn only_attempts_that_can_have_reached_the_function_count() {
    let aws = Arc::new(Aws::default());
    let url = aws.start().await;
    for (refusal, is_counted) in [
        ((502, "ResourceNotReadyException"), false),
        ((502, "ENILimitReachedException"), false),
        ((409, "ResourceConflictException"), false),
        ((408, "SnapStartTimeoutException"), false),
        ((404, "ResourceNotFoundException"), false),
        ((500, "ServiceException"), true),
        ((502, "the page of a proxy"), true),
    ] {
        *aws.refusals.lock().unwrap() = vec![refusal; 10];
        let transcript = leader(&url).run("Object", "h").await;
        assert!(transcript.contains(&refusal.0.to_string()), "{transcript}");
        assert_eq!(!transcript.contains("NotStarted"), is_counted, "{transcript}");
    }
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let transcript = leader(&format!("http://{closed}")).run("Object", "h").await;
    assert!(transcript.contains("NotStarted"), "{transcript}");
}

#[tokio::test]
async fn a_role_is_assumed_once() {
    let aws = Arc::new(Aws::default());
    let environment = Environment::fixed(&aws.start().await, "KEY", "secret");
    let options = InvokerOptions { lambda: Arc::new(environment.into()), ..InvokerOptions::default() };
    let (_, schema) = watch::channel(Arc::new(Schema::default()));
    let invoker = Invoker::new(options, schema);
    let request = DiscoverRequest {
        uri: FUNCTION.to_owned(),
        role: Some(ROLE.to_owned()),
        id_token: None,
        additional_headers: BTreeMap::new(),
        use_http_11: false,
    };
    for _ in 0..2 {
        let endpoint = invoker.discover(&request).await.unwrap();
        assert_eq!(endpoint.manifest.services.len(), 4);
    }
    assert_eq!(aws.assumed.load(Ordering::Relaxed), 1);
}
