# error: service node1 publishes the port 9070 beyond 127.0.0.1
services:
  node1:
    image: abide
    ports: ["9070:9070"]
    read_only: true
    restart: unless-stopped
    healthcheck: {test: [CMD, abidectl, health]}
    deploy: {resources: {limits: {cpus: 1, memory: 1g}}}
