//! A mock of a chat's webhook, which refuses its first request.

use std::sync::{Arc, Mutex};

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde_json::Value;
use tokio::net::TcpListener;

type Texts = Arc<Mutex<Vec<String>>>;

pub(super) struct Chat {
    pub(super) url: String,
    /// Of all requests.
    texts: Texts,
}

impl Chat {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let texts = Texts::default();
        let router = axum::Router::new().route("/", axum::routing::post(receive)).with_state(Arc::clone(&texts));
        tokio::spawn(async { axum::serve(listener, router).await });
        Self { url, texts }
    }

    /// The messages that it has accepted.
    pub(super) fn messages(&self) -> Vec<String> {
        self.texts.lock().unwrap().iter().skip(1).cloned().collect()
    }
}

async fn receive(State(texts): State<Texts>, Json(body): Json<Value>) -> StatusCode {
    let mut texts = texts.lock().unwrap();
    texts.push(body["text"].as_str().unwrap().to_owned());
    if texts.len() == 1 { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }
}
