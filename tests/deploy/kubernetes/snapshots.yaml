# Snapshots in the store of the test.
config: |
  [worker.snapshots]
  destination = "s3://snapshots"
  aws-region = "us-east-1"
  aws-endpoint-url = "http://10.244.0.1:9000"
  aws-access-key-id = "abide"
  aws-secret-access-key = "not-secret"
  aws-allow-http = true
