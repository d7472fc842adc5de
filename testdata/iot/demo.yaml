# Merged over compose.yaml by `make demo`: each volume has a copy on a second board and a backup, and a sensor keeps publishing.
# The demo needs no registry: it pushes one image with all these programs under each of the names below.

# All boards share one machine, which may be busy. A start period ends with the first passed check, so a long one costs nothing.
x-slow: &slow
  healthcheck: {start_period: 10m}

services:
  db:
    <<: *slow
    image: localhost/postgres:17
  migrate:
    image: localhost/postgres:17
  cache:
    <<: *slow
    image: localhost/redis:8
  ingest:
    image: localhost/iot-ingest:1.0
  api:
    <<: *slow
    image: localhost/iot-api:1.0
  web:
    <<: *slow
    image: localhost/nginx:1.26
  mqtt:
    <<: *slow
    image: localhost/mosquitto:2
    deploy:
      placement: {constraints: !override [node.hostname!=board3]}
  sensor:
    image: localhost/mosquitto:2
    init: true
    command: [sh, -c, 'while sleep 1; do mosquitto_pub -h mqtt -q 1 -t sensors/roof -m "$$(date +%s | cut -c 2-)"; done']
    depends_on:
      mqtt: {condition: service_healthy}

volumes:
  pgdata:
    x-piccolo: {copies: 1, backup: shelf, size: 256m}
  mqtt-data:
    x-piccolo: {copies: 1, backup: shelf, size: 64m}
