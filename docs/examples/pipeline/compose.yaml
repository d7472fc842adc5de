name: pipeline
x-program: &program
  build: .
  init: true
  secrets: [s3-secret-key]
  environment:
    PARTITIONS: ${PARTITIONS:-9}
    PARTITION: "{{.Task.Slot}}"
    S3_URL: ${S3_URL:?name the bucket for the checkpoints, as http[s]://HOST/BUCKET}
    S3_ACCESS_KEY: ${S3_ACCESS_KEY:?name the bucket's access key}
services:
  broker:
    build: .
    command: [nats-server, --config, /nats.conf]
    configs: [nats.conf]
    volumes: [log:/log]
    x-piccolo:
      probes:
        ready: {http: 8222/healthz, start_period: 2m}
  worker:
    <<: *program
    command: [pipeline, work]
    deploy:
      replicas: ${PARTITIONS:-9}
  client: # for `piccolo exec`
    <<: *program
    command: [sleep, infinity]
    deploy:
      placement: {constraints: [node.role == master]}
configs:
  nats.conf:
    content: |
      http_port: 8222
      # By default, NATS acknowledges a message up to two minutes before it is on disk.
      jetstream {store_dir: /log, max_file_store: 400MB, sync_interval: always}
secrets:
  s3-secret-key: {external: true}
volumes:
  log:
    x-piccolo: {copies: 1, size: 512m}
