//! Records arrive, however their producer has encoded them.

use abide_test_kafka::{Producer, Record, write_raw};
use serde_json::json;

use crate::setup::{Setup, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn every_codec_and_header_name_is_read() {
    let mut setup = Setup::start().await;
    let address = setup.broker.address();
    setup.broker.create_topic("packed", 1).await;
    let options = json!({ "auto.offset.reset": "earliest" });
    setup.subscribe("k/packed", options).await;
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        let value = codec.repeat(1000);
        let record = Record { topic: "packed", value: Some(value.as_bytes()), ..Record::default() };
        Producer::with_codec(&address, codec).write(record).await;
        wait_for(&setup.endpoint, &value, 1).await;
    }
    let stored = std::fs::metadata(setup.broker.segment("packed", 0)).unwrap();
    assert!(stored.len() < 3000, "a batch was not compressed");

    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let headers: [(&[u8], &str); 2] = [(b"\xff\xfe", "x"), (b"traceparent", parent)];
    write_raw(&address, "packed", 1, "odd header", &headers).await;
    wait_for(&setup.endpoint, "odd header", 1).await;
    setup.cluster.assert_running();
}
