# error: several services build the same image
x-node: &node
  image: abide:test
  build: .
  healthcheck: { test: [CMD, "true"] }
  restart: always
  read_only: true
  deploy: { resources: { limits: { cpus: 1, memory: 1g } } }

services:
  node1: *node
  node2: *node
