//! An S3 server that stores a document and then answers with an error.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use abide_snapshots::{
    BackupManifest, Backups, ClusterId, Destination, RetryPolicy, StoreSettings,
};

/// Starts a server with room for one document. Returns its URL.
fn start_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut document = None;
        for stream in listener.incoming() {
            answer(&stream.unwrap(), &mut document);
        }
    });
    url
}

fn answer(mut stream: &TcpStream, document: &mut Option<String>) {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head
        .iter()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = String::new();
    let mut rest = reader.take(length.map_or(0, |length| length.parse().unwrap()));
    rest.read_to_string(&mut body).unwrap();
    let (status, body) = match (head[0].starts_with("PUT"), document.clone()) {
        (true, None) => {
            *document = Some(body);
            (500, String::new())
        }
        (true, Some(_)) => (412, String::new()),
        (false, None) => (404, String::new()),
        (false, Some(stored)) => (200, stored),
    };
    let length = body.len();
    let response = format!(
        "HTTP/1.1 {status} X\r\netag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
         content-length: {length}\r\nconnection: close\r\n\r\n{body}"
    );
    stream.write_all(response.as_bytes()).unwrap();
}

fn manifest(created_at: u64) -> BackupManifest {
    BackupManifest {
        format: 1,
        id: "first".to_owned(),
        cluster: ClusterId::new("test", 1),
        partitions: 0,
        version: "0".to_owned(),
        created_at,
        snapshots: Vec::new(),
        documents: Vec::new(),
        secrets: Vec::new(),
        scheduled: false,
    }
}

#[tokio::test]
async fn a_conditional_write_that_was_stored_succeeds_despite_an_error() {
    for max_attempts in [0, 1] {
        let settings = StoreSettings {
            aws_region: Some("us-east-1".to_owned()),
            aws_endpoint_url: Some(start_server()),
            aws_access_key_id: Some("key".to_owned()),
            aws_secret_access_key: Some("secret".to_owned()),
            aws_session_token: None,
            aws_allow_http: true,
            retry: RetryPolicy {
                max_attempts,
                ..RetryPolicy::default()
            },
        };
        let backups = Backups::at(Destination::open("s3://abide", &settings).unwrap());
        backups.finish(&manifest(1)).await.unwrap();
        let other = backups.finish(&manifest(2)).await.unwrap_err();
        assert!(other.to_string().contains("already exists"), "{other}");
    }
}
