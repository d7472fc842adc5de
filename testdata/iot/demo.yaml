# Merged over compose.yaml by `make demo`: the database has a copy on a second board, and a sensor keeps publishing.

# All boards share one machine, which may be busy. A start period ends with the first passed check, so a long one costs nothing.
x-slow: &slow
  healthcheck: {start_period: 10m}

services:
  db: *slow
  cache: *slow
  api: *slow
  web: *slow
  mqtt:
    <<: *slow
    deploy:
      placement: {constraints: !override [node.hostname==board1]}
  sensor:
    image: localhost/real:1
    init: true
    command: [sh, -c, 'while sleep 1; do mosquitto_pub -h mqtt -q 1 -t sensors/roof -m "$$(date +%s | cut -c 2-)"; done']
    depends_on:
      mqtt: {condition: service_healthy}

volumes:
  pgdata:
    x-piccolo: {copies: 1, size: 256m}
