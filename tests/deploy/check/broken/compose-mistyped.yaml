# error: services.node1.helthcheck
services:
  node1:
    image: abide:0.7.0-dev
    helthcheck: {test: [CMD, abidectl, health]}
