# error: services.node1.helthcheck
services:
  node1:
    image: abide:0.2.0
    helthcheck: {test: [CMD, abidectl, health]}
