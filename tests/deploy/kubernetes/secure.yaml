# TLS, tokens, and backups with both to the store of the test.
tls:
  secretName: nodes
access:
  mode: required
config: |
  [worker.snapshots]
  aws-region = "us-east-1"
  aws-endpoint-url = "http://10.244.0.1:9000"
  aws-access-key-id = "abide"
  aws-secret-access-key = "not-secret"
  aws-allow-http = true
  backup-key-file = "/etc/backup/key"
extraVolumes:
  - {name: backup-key, secret: {secretName: backup-key}}
extraVolumeMounts:
  - {name: backup-key, mountPath: /etc/backup, readOnly: true}
