# error: service node1 lacks limits for cpus and memory
services:
  node1:
    image: abide:0.9.0-dev
    read_only: true
    restart: unless-stopped
    healthcheck: {test: [CMD, abidectl, health]}
