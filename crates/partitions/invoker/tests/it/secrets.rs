//! Secret headers in the calls of handlers.

use std::sync::Arc;

use crate::support::*;
use abide_encryption::{HeaderCipher, KEY_BYTES, SecretHeaders};
use abide_invoker::api::Effect;
use abide_schema::HttpVersion;
use abide_service_protocol::{MessageType, RawEntry, proto};
use bytes::Bytes;

pub fn secret_headers(key: u8) -> SecretHeaders {
    let cipher = HeaderCipher::default();
    assert!(cipher.set_key(&[key; KEY_BYTES]));
    SecretHeaders::new(&["authorization".to_owned()], Arc::new(cipher))
}

pub fn call() -> Bytes {
    let header = proto::Header { key: "authorization".into(), value: "Bearer x".into() };
    let call = proto::CallCommand {
        service_name: "Plain".into(),
        handler_name: "h".into(),
        headers: vec![header],
        invocation_id_notification_idx: 1,
        result_completion_id: 2,
        ..Default::default()
    };
    message(MessageType::Call, &call)
}

fn leader(uri: &str, key: u8) -> Leader {
    Leader::with(uri, "BIDI_STREAM", 6, HttpVersion::Http2, |options| {
        options.secret_headers = secret_headers(key);
    })
}

#[tokio::test]
async fn the_journal_hides_them_and_the_replay_contains_them() {
    let uri = endpoint(|mut stream| async move {
        let (_, entries) = stream.replay().await;
        stream.accept();
        if let Some(replayed) = entries.get(1) {
            assert!(call().ends_with(&replayed.payload), "{replayed:?}");
            stream.send(join([output("8"), end()]));
        } else {
            stream.send(call());
        }
        stream.finish().await;
    })
    .await;
    let mut first = leader(&uri, 1);
    let attempt = first.attempt("Plain", "h");
    let handle = first.start(attempt).await;
    let effects = first.next().await.effects;
    let stored = effects.iter().find_map(|effect| match effect {
        Effect::Command { entry, .. } => Some(entry.clone()),
        _ => None,
    });
    let stored: RawEntry = stored.unwrap();
    let text = String::from_utf8_lossy(&stored.payload);
    assert!(text.contains("abide-sealed") && !text.contains("Bearer"), "{text}");
    drop(handle);

    let replay = async |key| {
        let mut next = leader(&uri, key);
        let mut attempt = next.attempt("Plain", "h");
        attempt.pinned = pinned(6);
        attempt.journal.push(stored.clone());
        let _handle = next.start(attempt).await;
        next.transcript().await
    };
    assert_eq!(replay(1).await, "Output(Value(b\"8\"))\nend\n");
    // A backup was restored in a cluster with another key.
    let failed = replay(2).await;
    assert!(failed.contains("RT0026") && failed.contains(" Pause"), "{failed}");
}
