//! Writes records that the client library cannot express. Start at [`write_raw`].

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Writes a record with any bytes as header names, and with any timestamp, to partition 0.
pub async fn write_raw(address: &str, topic: &str, timestamp: i64, value: &str, headers: &[(&[u8], &str)]) {
    let request = produce(topic, &batch(timestamp, &record(value, headers)));
    let mut error = Vec::new();
    // The partition of a new topic has no leader at first.
    for _ in 0..100 {
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(&request).await.unwrap();
        let mut response = vec![0; socket.read_u32().await.unwrap() as usize];
        socket.read_exact(&mut response).await.unwrap();
        // After the correlation id, the topic and the partition.
        error = response[18 + topic.len()..][..2].to_vec();
        if error == [0, 0] {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("cannot write a record: error code {error:?}");
}

/// A produce request of version 3.
fn produce(topic: &str, batch: &[u8]) -> Vec<u8> {
    const NULL: &[u8] = &[0xFF; 2];
    let one = &1_i32.to_be_bytes();
    sized(&[
        &[0, 0, 0, 3], // API and version
        one,           // correlation id
        NULL,          // client id
        NULL,          // transaction
        &[0, 1],       // acknowledgements
        &30_000_i32.to_be_bytes(),
        one,
        &u16::try_from(topic.len()).unwrap().to_be_bytes(),
        topic.as_bytes(),
        one,
        &[0; 4], // partition
        &sized(&[batch]),
    ])
}

/// A batch of format 2 with one record.
fn batch(timestamp: i64, record: &[u8]) -> Vec<u8> {
    let checked: [&[u8]; 6] = [
        &[0; 6], // attributes and last offset
        &timestamp.to_be_bytes(),
        &timestamp.to_be_bytes(),
        &[0xFF; 14], // no producer
        &1_i32.to_be_bytes(),
        record,
    ];
    let checked = checked.concat();
    let epoch_and_format = [0, 0, 0, 0, 2];
    let rest = sized(&[&epoch_and_format, &crc32c(&checked).to_be_bytes(), &checked]);
    [vec![0; 8], rest].concat()
}

fn record(value: &str, headers: &[(&[u8], &str)]) -> Vec<u8> {
    let mut record = [vec![0; 3], field(b"key"), field(value.as_bytes())].concat();
    record.extend(varint(headers.len()));
    for (name, value) in headers {
        record.extend(field(name));
        record.extend(field(value.as_bytes()));
    }
    field(&record)
}

fn sized(parts: &[&[u8]]) -> Vec<u8> {
    let bytes = parts.concat();
    let size = u32::try_from(bytes.len()).unwrap().to_be_bytes();
    [size.to_vec(), bytes].concat()
}

fn field(bytes: &[u8]) -> Vec<u8> {
    [varint(bytes.len()), bytes.to_vec()].concat()
}

fn varint(number: usize) -> Vec<u8> {
    let mut rest = number << 1;
    let mut bytes = Vec::new();
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

fn crc32c(bytes: &[u8]) -> u32 {
    let step = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82F6_3B78);
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), step))
}
