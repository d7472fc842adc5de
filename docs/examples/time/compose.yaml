name: time
services:
  chrony:
    build: .
    ports: ["123:123/udp"]
    volumes: [state:/state]
    healthcheck: {test: [CMD, chronyc, -n, tracking], interval: 1m, start_period: 1m, start_interval: 1s}
    x-piccolo:
      pin: ${CLOCK_NODE:?name the node that has a battery clock or GPS}
volumes:
  state:
