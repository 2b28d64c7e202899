#![allow(clippy::unwrap_used, reason = "tests")]

use abide_service_protocol::proto;

use super::*;

fn cipher() -> HeaderCipher {
    let cipher = HeaderCipher::default();
    assert!(cipher.set_key(&generate_key().unwrap()));
    cipher
}

/// `cookie` and `authorization`.
fn secret_headers(cipher: HeaderCipher) -> SecretHeaders {
    let names = ["Cookie", "authorization"].map(str::to_owned);
    SecretHeaders::new(&names, Arc::new(cipher))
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
    let secret = secret_headers(cipher());
    let mut headers = owned(&[("accept", "*/*"), ("authorization", "Bearer x")]);
    secret.encrypt(&mut headers);
    assert_eq!(headers[0].1, "*/*");
    assert!(headers[1].1.starts_with(PREFIX) && !headers[1].1.contains("Bearer"));
    let mut again = owned(&[("authorization", "Bearer x")]);
    secret.encrypt(&mut again);
    assert_ne!(again[0], headers[1]);

    let mut journal = [RawEntry::input(headers, "7".into())];
    secret.decrypt(&mut journal).unwrap();
    let expected = input(&[("accept", "*/*"), ("authorization", "Bearer x")]);
    assert_eq!(journal, [expected]);
}

#[test]
fn credentials_are_secret_whatever_is_configured() {
    let secret = SecretHeaders::new(&["X-Shop-Pin".to_owned()], Arc::new(cipher()));
    let is_encrypted = |name: &str| {
        let mut headers = owned(&[(name, "value")]);
        secret.encrypt(&mut headers);
        headers[0].1 != "value"
    };
    for name in ["authorization", "cookie", "X-API-Key", "cf-access-jwt-assertion", "x-vault-token", "x-shop-pin"] {
        assert!(is_encrypted(name), "{name}");
    }
    for name in ["idempotency-key", "x-api-key-id", "x-next-page-token", "stripe-signature", "x-hub-signature-256"] {
        assert!(!is_encrypted(name), "{name}");
    }
}

/// This is what lets a node with a shorter list run the invocation.
#[test]
fn a_header_is_decrypted_although_it_is_not_listed() {
    let cipher = Arc::new(cipher());
    let sent = [("x-shop-pin", "1234")];
    let mut headers = owned(&sent);
    SecretHeaders::new(&["x-shop-pin".to_owned()], Arc::clone(&cipher)).encrypt(&mut headers);
    assert_ne!(headers, owned(&sent));
    let mut journal = [RawEntry::input(headers, "7".into())];
    SecretHeaders::new(&[], cipher).decrypt(&mut journal).unwrap();
    assert_eq!(journal, [input(&sent)]);
}

#[test]
fn the_manual_lists_the_headers_of_credentials() {
    let page = include_str!("../../../../docs/reference/secret-headers.md");
    let rows = page.lines().filter(|line| line.starts_with('|'));
    let listed: Vec<&str> = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect();
    assert_eq!(listed, CREDENTIAL_HEADERS);
}

#[test]
fn a_replay_contains_the_same_calls() {
    let secret = secret_headers(cipher());
    let call = send(&[("x", "1"), ("Authorization", "Bearer x"), ("cookie", "")]);
    let mut stored = call.clone();
    secret.encrypt_call(&mut stored);
    let contains = |text: &[u8]| memmem::find(&stored.payload, text).is_some();
    assert!(contains(PREFIX.as_bytes()) && !contains(b"Bearer"));
    let mut journal = [stored];
    secret.decrypt(&mut journal).unwrap();
    assert_eq!(journal, std::slice::from_ref(&call));
}

#[test]
fn a_handler_cannot_open_what_it_read_elsewhere() {
    let secret = secret_headers(cipher());
    let mut stolen = owned(&[("authorization", "Bearer x")]);
    secret.encrypt(&mut stolen);
    let call = send(&[("authorization", &stolen[0].1)]);
    let mut journal = [call.clone()];
    secret.encrypt_call(&mut journal[0]);
    secret.decrypt(&mut journal).unwrap();
    assert_eq!(journal, [call]);
}

#[test]
fn values_of_another_cluster_or_header_are_removed_and_reported() {
    let secret = secret_headers(cipher());
    let mut headers = owned(&[("authorization", "Bearer x")]);
    secret.encrypt(&mut headers);
    let token = &headers[0].1;
    let decrypted = |secret: &SecretHeaders, headers: &[(&str, &str)]| {
        let mut journal = [input(headers)];
        assert!(secret.has_lost_header(&journal[0]));
        assert_eq!(secret.decrypt(&mut journal), Err(LostHeaders::OfInput));
        journal[0].clone()
    };
    let moved = decrypted(&secret, &[("x-visible", token), ("accept", "*/*")]);
    assert_eq!(moved, input(&[("accept", "*/*")]));
    let invalid = decrypted(&secret, &[("authorization", PREFIX), ("cookie", "abide-sealed.1.?")]);
    assert_eq!(invalid, input(&[]));
    for other in [self::cipher(), HeaderCipher::default()] {
        let other = secret_headers(other);
        assert_eq!(decrypted(&other, &[("authorization", token)]), input(&[]));
        assert!(other.is_lost("authorization", token) && !secret.is_lost("authorization", token));
        let mut journal = [input(&[("authorization", token)]), send(&[("authorization", token)])];
        assert_eq!(other.decrypt(&mut journal), Err(LostHeaders::OfCall));
        assert_eq!(journal, [input(&[]), send(&[])]);
    }
}

#[test]
fn a_client_cannot_make_a_header_count_as_lost() {
    let secret = secret_headers(cipher());
    let forged = [("x-visible", "abide-sealed.1.forged")];
    let mut headers = owned(&forged);
    secret.encrypt(&mut headers);
    let mut journal = [RawEntry::input(headers, "7".into()), send(&forged)];
    secret.encrypt_call(&mut journal[1]);
    secret.decrypt(&mut journal).unwrap();
    assert_eq!(journal, [input(&forged), send(&forged)]);
}

#[test]
fn clients_see_whether_a_schedule_has_changed_but_not_its_secrets() {
    let secret = secret_headers(cipher());
    let encrypted = |name: &str, value: &str| {
        let mut value = value.to_owned();
        secret.encrypt_for_schedule(name, &mut value);
        value
    };
    let token = encrypted("authorization", "Bearer x");
    assert_eq!(encrypted("authorization", "Bearer x"), token);
    assert_ne!(shown(&encrypted("authorization", "Bearer y")), shown(&token));
    assert!(is_hidden(&shown(&token)) && !shown(&token).contains("Bearer"));
    assert_eq!(shown(&encrypted("accept", "*/*")), "*/*");
    let mut journal = [input(&[("authorization", &token)])];
    secret.decrypt(&mut journal).unwrap();
    assert_eq!(journal, [input(&[("authorization", "Bearer x")])]);
}

#[test]
fn a_key_of_another_length_is_refused() {
    let cipher = HeaderCipher::default();
    assert!(!cipher.set_key(b"short"));
    assert_eq!(cipher.encrypt("authorization", "x"), None);
}
