# error: services.node1.helthcheck
services:
  node1:
    image: abide:0.9.0-dev
    helthcheck: {test: [CMD, abidectl, health]}
