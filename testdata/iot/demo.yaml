# Merged over compose.yaml by `make demo`: the database has a copy on a second board, and a sensor keeps publishing.
services:
  mqtt:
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
