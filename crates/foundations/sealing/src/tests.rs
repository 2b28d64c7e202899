#![allow(clippy::unwrap_used, reason = "tests")]

use abide_service_protocol::proto;

use super::*;

fn sealer() -> HeaderSealer {
    let sealer = HeaderSealer::default();
    assert!(sealer.set_key(&generate_key().unwrap()));
    sealer.enable();
    sealer.enable_for_calls();
    sealer
}

/// `cookie` and `authorization`.
fn secret_headers(sealer: HeaderSealer) -> SecretHeaders {
    let names = ["Cookie", "authorization"].map(str::to_owned);
    SecretHeaders::new(&names, Arc::new(sealer))
}

fn owned(headers: &[(&str, &str)]) -> Vec<(String, String)> {
    let headers = headers.iter();
    let headers = headers.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    headers.collect()
}

fn input(headers: &[(&str, &str)]) -> RawEntry {
    RawEntry::input(owned(headers), "7".into())
}

fn send(headers: &[(&str, &str)]) -> RawEntry {
    let headers = owned(headers).into_iter();
    let headers = headers.map(|(key, value)| proto::Header { key, value });
    let call = proto::OneWayCallCommand {
        service_name: "Greeter".to_owned(),
        headers: headers.collect(),
        ..Default::default()
    };
    RawEntry { ty: MessageType::OneWayCall.code(), payload: prost::Message::encode_to_vec(&call).into() }
}

#[test]
fn handlers_receive_what_the_journal_hides() {
    let secret = secret_headers(sealer());
    let mut headers = owned(&[("accept", "*/*"), ("authorization", "Bearer x")]);
    secret.seal(&mut headers);
    assert_eq!(headers[0].1, "*/*");
    assert!(headers[1].1.starts_with(PREFIX) && !headers[1].1.contains("Bearer"));
    let mut again = owned(&[("authorization", "Bearer x")]);
    secret.seal(&mut again);
    assert_ne!(again[0], headers[1]);

    let mut journal = [RawEntry::input(headers, "7".into())];
    secret.open(&mut journal).unwrap();
    let expected = input(&[("accept", "*/*"), ("authorization", "Bearer x")]);
    assert_eq!(journal, [expected]);
}

#[test]
fn a_replay_contains_the_same_calls() {
    let secret = secret_headers(sealer());
    let call = send(&[("x", "1"), ("Authorization", "Bearer x"), ("cookie", "")]);
    let mut stored = call.clone();
    secret.seal_call(&mut stored);
    let contains = |text: &[u8]| memmem::find(&stored.payload, text).is_some();
    assert!(contains(PREFIX.as_bytes()) && !contains(b"Bearer"));
    let mut journal = [stored];
    secret.open(&mut journal).unwrap();
    assert_eq!(journal, std::slice::from_ref(&call));

    // Only when all nodes open them.
    let sealer = HeaderSealer::default();
    sealer.set_key(&[7; KEY_BYTES]);
    sealer.enable();
    let mut unsealed = call.clone();
    secret_headers(sealer).seal_call(&mut unsealed);
    assert_eq!(unsealed, call);
}

#[test]
fn a_handler_cannot_open_what_it_read_elsewhere() {
    let secret = secret_headers(sealer());
    let mut stolen = owned(&[("authorization", "Bearer x")]);
    secret.seal(&mut stolen);
    let call = send(&[("authorization", &stolen[0].1)]);
    let mut journal = [call.clone()];
    secret.seal_call(&mut journal[0]);
    secret.open(&mut journal).unwrap();
    assert_eq!(journal, [call]);
}

#[test]
fn values_of_another_cluster_or_header_are_removed() {
    let secret = secret_headers(sealer());
    let mut headers = owned(&[("authorization", "Bearer x")]);
    secret.seal(&mut headers);
    let token = &headers[0].1;
    let opened = |secret: &SecretHeaders, headers: &[(&str, &str)]| {
        let mut journal = [input(headers)];
        secret.open(&mut journal).unwrap();
        journal[0].clone()
    };
    let moved = opened(&secret, &[("x-visible", token), ("accept", "*/*")]);
    assert_eq!(moved, input(&[("accept", "*/*")]));
    let invalid = opened(&secret, &[("authorization", PREFIX), ("cookie", "abide-sealed.1.?")]);
    assert_eq!(invalid, input(&[]));
    for other in [self::sealer(), HeaderSealer::default()] {
        let other = secret_headers(other);
        assert_eq!(opened(&other, &[("authorization", token)]), input(&[]));
        // Without the header, the replay would differ.
        let mut journal = [send(&[("authorization", token)])];
        assert_eq!(other.open(&mut journal), Err(ForeignHeaders));
    }
}

#[test]
fn clients_see_whether_a_schedule_has_changed_but_not_its_secrets() {
    let secret = secret_headers(sealer());
    let sealed = |name: &str, value: &str| {
        let mut value = value.to_owned();
        secret.seal_for_schedule(name, &mut value);
        value
    };
    let token = sealed("authorization", "Bearer x");
    assert_eq!(sealed("authorization", "Bearer x"), token);
    assert_ne!(shown(&sealed("authorization", "Bearer y")), shown(&token));
    assert!(is_hidden(&shown(&token)) && !shown(&token).contains("Bearer"));
    assert_eq!(shown(&sealed("accept", "*/*")), "*/*");
    let mut journal = [input(&[("authorization", &token)])];
    secret.open(&mut journal).unwrap();
    assert_eq!(journal, [input(&[("authorization", "Bearer x")])]);
}

#[test]
fn values_are_not_sealed_before_all_nodes_have_the_key() {
    let sealer = HeaderSealer::default();
    assert!(!sealer.set_key(b"short"));
    sealer.enable();
    assert_eq!(sealer.seal("authorization", "x"), None);
    let sealer = HeaderSealer::default();
    assert!(sealer.set_key(&[7; KEY_BYTES]));
    assert_eq!(sealer.seal("authorization", "x"), None);
}
