//! The verdicts for responses that real SDKs do not give. `tests/conformance` has those that they give.

use abide_service_protocol::replay::{Recording, Verdict};
use abide_service_protocol::{
    FrameDecoder, MessageType, Notification, Outcome, ProtocolVersion, RawEntry, frame, proto,
};
use abide_types::{InvocationId, PartitionKey, RunTag};
use bytes::{Bytes, BytesMut};
use prost::Message;

fn recording() -> Recording {
    let run = proto::RunCommand { result_completion_id: 1, name: "charge".to_owned() };
    let run = RawEntry { ty: MessageType::Run.code(), payload: run.encode_to_vec().into() };
    let result = Notification::run(1, Outcome::Value("1".into())).into_entry();
    Recording {
        id: InvocationId::new(PartitionKey(1), [2; 16]),
        awakeable_owner: InvocationId::new(PartitionKey(1), [2; 16]),
        run: RunTag::Number(7),
        service: "Order".to_owned(),
        key: Some("A-1042".to_owned()),
        handler: "run".to_owned(),
        protocol: ProtocolVersion::V7,
        random_seed: u64::MAX,
        scope: None,
        limit_key: None,
        idempotency_key: None,
        journal: vec![RawEntry::input(Vec::new(), "{}".into()), run, result],
    }
}

fn verdict(probe: usize, ty: MessageType, message: &impl Message) -> Option<Verdict> {
    let mut response = BytesMut::new();
    frame::put_message(ty, message, &mut response);
    recording().probes()[probe].read(Some(response.freeze()))
}

#[test]
fn each_request_has_a_barrier_among_its_announced_entries() {
    use MessageType::{Input, Run, RunCompletion};
    let expected = [&[Input, Input, RunCompletion][..], &[Input, Run, RunCompletion, Input]];
    let recording = recording();
    assert_eq!(recording.probes().len(), 2);
    for (probe, expected) in recording.probes().iter().zip(expected) {
        let mut decoder = FrameDecoder::new(1000);
        decoder.push(probe.body());
        let mut frames = std::iter::from_fn(|| decoder.next_frame().unwrap());
        let start = proto::Start::decode(frames.next().unwrap().payload).unwrap();
        let types: Vec<_> = frames.filter_map(|frame| MessageType::from_code(frame.ty)).collect();
        assert_eq!((start.known_entries as usize, &types[..]), (expected.len(), expected));
    }
}

#[test]
fn a_command_or_a_result_from_the_sdk_is_an_escape() {
    for ty in [MessageType::Run, MessageType::Output, MessageType::ProposeRunCompletion] {
        assert_eq!(verdict(1, ty, &()), Some(Verdict::Escaped(ty.name())));
    }
}

#[test]
fn a_response_that_proves_nothing_is_never_compatible() {
    let error = |code, related_command_index| proto::Error { code, related_command_index, ..Default::default() };
    for found in [
        verdict(0, MessageType::End, &()),
        verdict(0, MessageType::Error, &error(500, None)),
        verdict(1, MessageType::Error, &error(571, None)),
        recording().probes()[0].read(None),
        recording().probes()[0].read(Some(Bytes::from_static(b"<html>hello</html>"))),
    ] {
        assert!(matches!(found, Some(Verdict::Unknown(_))), "{found:?}");
    }
    let failure = verdict(1, MessageType::Error, &error(500, None));
    assert_eq!(failure, Some(Verdict::FailsAfterwards(500, String::new())));
    for found in [
        verdict(0, MessageType::Suspension, &()),
        verdict(0, MessageType::Error, &error(570, None)),
        verdict(0, MessageType::Error, &error(570, Some(u32::MAX))),
    ] {
        assert!(matches!(found, Some(Verdict::Incompatible(_))), "{found:?}");
    }
}

#[test]
fn the_export_of_a_restart_keeps_the_ids_of_its_awakeables() {
    let restart = Recording { awakeable_owner: InvocationId::new(PartitionKey(1), [3; 16]), ..recording() };
    assert!(recording().to_export().starts_with(r#"{"format":3,"#));
    assert!(restart.to_export().starts_with(r#"{"format":3,"#));
    assert_eq!(Recording::from_export(&restart.to_export()).unwrap(), restart);
}

#[test]
fn an_export_keeps_the_secret_of_its_awakeables() {
    for secret in [*b"fourteen bytes", [0; RunTag::SECRET_LENGTH]] {
        let recording = Recording { run: RunTag::Secret(secret), ..recording() };
        assert!(recording.to_export().starts_with(r#"{"format":4,"#));
        assert_eq!(Recording::from_export(&recording.to_export()).unwrap(), recording);
    }
}

#[test]
fn an_export_is_read_back_unless_it_was_changed() {
    let export = recording().to_export();
    let formatted = format!("{:#}", export.parse::<serde_json::Value>().unwrap());
    assert_eq!(Recording::from_export(&formatted).unwrap(), recording());
    for damaged in [&export.replace("A-1042", "A-1043"), &export[..export.len() - 1], "{}"] {
        assert!(Recording::from_export(damaged).is_err(), "{damaged}");
    }
}

/// Users keep exports for their tests.
#[test]
fn an_export_of_release_0_8_is_read() {
    let recording = Recording::from_export(include_str!("export-0.8.0.json")).unwrap();
    assert_eq!(recording.key.as_deref(), Some("ada"));
    assert_eq!(recording.run, RunTag::Number(3_907_100_517));
    assert_eq!(recording.journal.len(), 4);
}
