name: bridge
services:
  broker:
    build: .
    environment:
      HUB: ${HUB:-} # the hub's host name or address; empty on the hub itself
      SITE: ${SITE:-}
    ports: ["1883:1883", "8883:8883"]
    secrets: [bridge-key, mqtt-password]
    volumes: [queue:/var/lib/mosquitto]
volumes:
  queue:
secrets:
  bridge-key: {external: true}
  mqtt-password: {external: true}
