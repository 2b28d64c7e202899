//! Counts the messages between nodes where they pass the network, without the help of the nodes. Start at [`Traffic`].

use std::ops::Sub;

/// The length of the header of a frame of `abide_rpc::Fabric`. It begins with the length of the payload and the kind.
const HEADER_BYTES: usize = 14;
/// The kinds of pings and pongs.
const HEARTBEATS: [u8; 2] = [5, 6];

/// Numbers of messages. A request and its response are two.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Frames for logs, partitions and controllers.
    pub frames: u64,
    /// Pings and pongs. A busy connection has fewer of them.
    pub heartbeats: u64,
    /// Messages to and from metadata servers.
    pub metadata: u64,
}

impl Sub for Traffic {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            frames: self.frames - earlier.frames,
            heartbeats: self.heartbeats - earlier.heartbeats,
            metadata: self.metadata - earlier.metadata,
        }
    }
}

/// Finds the frames in one direction of a connection.
#[derive(Default)]
pub(super) struct Frames {
    /// The part of the next header that has passed.
    header: Vec<u8>,
    /// The bytes that remain of the current payload.
    payload_bytes: usize,
}

impl Frames {
    /// Counts the frames whose headers end in the next bytes.
    pub(super) fn count(&mut self, mut bytes: &[u8], traffic: &mut Traffic) {
        while !bytes.is_empty() {
            let skipped = self.payload_bytes.min(bytes.len());
            self.payload_bytes -= skipped;
            let rest = &bytes[skipped..];
            let (header, rest) = rest.split_at(rest.len().min(HEADER_BYTES - self.header.len()));
            self.header.extend_from_slice(header);
            bytes = rest;
            if let Some(&[a, b, c, d, kind, ..]) = self.header.first_chunk::<HEADER_BYTES>() {
                self.payload_bytes = u32::from_be_bytes([a, b, c, d]) as usize;
                self.header.clear();
                if HEARTBEATS.contains(&kind) { traffic.heartbeats += 1 } else { traffic.frames += 1 }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_counted_wherever_the_stream_is_split() {
        let frame = |kind: u8, length: u8| {
            let mut frame = vec![0, 0, 0, length, kind];
            frame.resize(HEADER_BYTES + usize::from(length), 5);
            frame
        };
        let stream = [frame(1, 30), frame(5, 0), frame(6, 8), frame(2, 0), frame(3, 1)].concat();
        for size in 1..=stream.len() {
            let mut frames = Frames::default();
            let mut traffic = Traffic::default();
            for bytes in stream.chunks(size) {
                frames.count(bytes, &mut traffic);
            }
            assert_eq!((traffic.frames, traffic.heartbeats), (3, 2), "{size}");
        }
    }
}
