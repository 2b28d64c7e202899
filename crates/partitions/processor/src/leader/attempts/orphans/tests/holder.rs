//! Another node, in memory, that reports a runner with ample room. A leader needs no more to start attempts for it.

use std::io;
use std::sync::Arc;

use abide_dial_in::{Holder, Router};
use abide_rpc::{Dialer, Dialing, Peer, Stream, tunnels_preface};
use abide_types::{Generation, NodeId};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

const FINGERPRINT: u64 = 1;
const PRESENCE: &[u8] = b"{\"ample\": [1], \"is_ready\": true, \"is_needed\": false, \"versions_of_newest\": 0}\n";

// The parts of HTTP/2 that one response needs.
const PREFACE_BYTES: usize = 24;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const END_HEADERS: u8 = 4;
const STATUS_200: u8 = 0x88;

/// The router of a node whose only peer is that holder.
pub(super) fn router() -> Arc<Router> {
    let router = Router::new(Holder::new(NodeId(1), 0), Arc::new(OtherHolder), FINGERPRINT);
    router.set_peers([(NodeId(2), Peer { address: String::new(), generation: Generation(1) })]);
    router
}

#[derive(Debug)]
struct OtherHolder;

impl Dialer for OtherHolder {
    fn dial<'a>(&'a self, _: &'a str) -> Dialing<'a> {
        let (near, far) = tokio::io::duplex(4096);
        tokio::spawn(serve(far));
        Box::pin(async { Ok(Box::new(near) as Box<dyn Stream>) })
    }
}

/// Answers each request with [`PRESENCE`], and leaves the response open.
async fn serve(mut connection: DuplexStream) -> io::Result<()> {
    connection.read_exact(&mut vec![0; tunnels_preface(FINGERPRINT).len() + PREFACE_BYTES]).await?;
    connection.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    loop {
        let [_, high, low, kind] = connection.read_u32().await?.to_be_bytes();
        let _flags = connection.read_u8().await?;
        let stream = connection.read_u32().await?;
        connection.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([high, low]))]).await?;
        if kind == HEADERS {
            connection.write_all(&frame(HEADERS, END_HEADERS, stream, &[STATUS_200])).await?;
            connection.write_all(&frame(DATA, 0, stream, PRESENCE)).await?;
        }
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags][..], &stream.to_be_bytes()[..], payload].concat()
}
