//! Attacks with the protocol between nodes. Start at [`Attacker::send_frames`].
//!
//! After a preface, both nodes send frames: the length, the kind, the service, a number for the reply, and the payload.
//! See `crates/foundations/rpc/src/frame.rs`.

use rand::RngExt as _;

use super::attacker::{Attacker, Outcome};
use super::targets::Port;

const PREFACE: &[u8] = b"ABIDEFB1";
const CALL: u8 = 2;
const HELLO: u8 = 7;
const SERVICES: u8 = 8;
/// Payloads of other nodes are shorter.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// No cluster in this test has nodes with these numbers.
const NODES: std::ops::Range<u32> = 1000..1100;

fn frame(kind: u8, service: u8, reply: u64, payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as u32).to_be_bytes().to_vec();
    frame.extend_from_slice(&[kind, service]);
    frame.extend_from_slice(&reply.to_be_bytes());
    frame.extend_from_slice(payload);
    frame
}

impl Attacker {
    /// Introduces itself as a node, and sends invalid frames. Some connections fail earlier.
    pub(super) async fn send_frames(&mut self) -> Outcome {
        let hello = self.hello();
        let mut bytes = [PREFACE, &frame(HELLO, 0, 0, &hello)].concat();
        if self.random.random_bool(0.2) {
            self.mutate(&mut bytes);
        }
        for number in 0..self.size(100) as u64 {
            let payload = self.payload();
            let kind = self.choose(&[1, CALL, CALL, 3, 4, 5, 6, HELLO]);
            let service = self.random.random_range(0..SERVICES);
            let mut frame = frame(kind, service, number, &payload);
            if self.random.random_bool(0.1) {
                self.mutate(&mut frame);
            }
            bytes.extend(frame);
        }
        self.send(Port::Node, &bytes).await
    }

    /// The version, the fingerprint of the cluster, the number of the node and its generation.
    fn hello(&mut self) -> Vec<u8> {
        let version = self.choose(&[1u16, 1, 1, 1, 0, u16::MAX]);
        let own = self.targets.fingerprint;
        let fingerprint = self.choose(&[own, own, own, own, 0, u64::MAX]);
        let node = self.random.random_range(NODES);
        let generation = self.choose(&[1u32, 1, 0, u32::MAX]);
        let mut hello = version.to_be_bytes().to_vec();
        hello.extend_from_slice(&fingerprint.to_be_bytes());
        hello.extend_from_slice(&node.to_be_bytes());
        hello.extend_from_slice(&generation.to_be_bytes());
        hello
    }

    /// Random bytes, or a message of Protocol Buffers with random fields.
    fn payload(&mut self) -> Vec<u8> {
        match self.random.random_range(0..4) {
            0 => Vec::new(),
            1 => {
                let length = self.size(PAYLOAD_BYTES_MAX);
                self.bytes(length)
            }
            _ => self.message(3),
        }
    }

    /// A message whose fields have extreme values.
    fn message(&mut self, depth: usize) -> Vec<u8> {
        let mut message = Vec::new();
        for _ in 0..self.random.random_range(0..6) {
            let field = self.random.random_range(1..12u8);
            let number = self.choose(&[0, 1, 2, 255, u64::from(u32::MAX), u64::MAX - 1, u64::MAX]);
            match self.random.random_range(0..3) {
                0 if depth > 0 => {
                    let inner = self.message(depth - 1);
                    message.push(field << 3 | 2);
                    prost::encoding::encode_varint(inner.len() as u64, &mut message);
                    message.extend(inner);
                }
                1 => {
                    message.push(field << 3 | 1);
                    message.extend_from_slice(&number.to_le_bytes());
                }
                _ => {
                    message.push(field << 3);
                    prost::encoding::encode_varint(number, &mut message);
                }
            }
        }
        message
    }
}
