# error: services.node1.helthcheck
services:
  node1:
    image: abide:0.8.0-dev
    helthcheck: {test: [CMD, abidectl, health]}
