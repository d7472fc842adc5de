# An IoT backend: sensors -> Mosquitto -> ingester -> PostgreSQL, and an API with a Redis cache behind nginx.
# README.md says how to run it.
name: iot

x-real: &real
  image: localhost/real:1
  init: true

x-pg: &pg
  PGHOST: db
  PGUSER: postgres

services:
  mqtt:
    <<: *real
    command: [mosquitto, -c, /etc/mosquitto/mosquitto.conf]
    ports: ["1883:1883"]
    volumes:
      - ./mosquitto.conf:/etc/mosquitto/mosquitto.conf:ro
      - mqtt-data:/var/lib/mosquitto
    healthcheck:
      test: [CMD, mosquitto_pub, -t, health, -m, x, -i, health]
      interval: 10s
    deploy:
      placement: {constraints: [node.hostname==board2]}

  db:
    <<: *real
    command: [sh, /db.sh]
    secrets: [db-password]
    stop_signal: SIGINT
    volumes:
      - ./db.sh:/db.sh:ro
      - pgdata:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1]
      interval: 10s
      start_period: 60s
    deploy:
      placement: {constraints: [node.labels.disk==ssd]}

  migrate:
    <<: *real
    command: [sh, -c, 'PGPASSWORD=$$(cat /run/secrets/db-password) psql -v ON_ERROR_STOP=1 -f /schema.sql']
    environment: *pg
    secrets: [db-password]
    volumes: [./schema.sql:/schema.sql:ro]
    depends_on:
      db: {condition: service_healthy}

  cache:
    <<: *real
    command: [redis-server, --protected-mode, "no", --save, ""]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 10s

  ingest:
    <<: *real
    command: [perl, /ingest.pl]
    environment:
      <<: *pg
      VERSION: ${VERSION:-1}
    secrets: [db-password]
    volumes: [./ingest.pl:/ingest.pl:ro]
    depends_on:
      mqtt: {condition: service_healthy}
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    deploy:
      # The broker allows one connection for each session.
      update_config: {order: stop-first}

  api:
    <<: *real
    command: [perl, /api.pl]
    environment:
      <<: *pg
      VERSION: ${VERSION:-1}
    secrets: [db-password]
    volumes: [./api.pl:/api.pl:ro]
    healthcheck:
      test: [CMD, curl, -fsS, "http://127.0.0.1:8080/"]
      interval: 10s
    depends_on:
      db: {condition: service_healthy}
      cache: {condition: service_healthy}
    deploy: {replicas: 2}

  web:
    <<: *real
    command: [nginx, -g, "daemon off;"]
    stop_signal: SIGQUIT
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro]
    healthcheck:
      test: [CMD, curl, -fsS, "http://127.0.0.1/healthz"]
      interval: 10s
    depends_on:
      api: {condition: service_healthy}
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}
    x-piccolo: {host: iot.example.org, port: 80}

volumes:
  pgdata:
  mqtt-data:

secrets:
  db-password: {external: true}
