# Prometheus, Loki and Grafana for a cluster, with dashboards of the cluster, a board and an app.
# docs/monitoring.md has the commands.
name: monitoring
services:
  prometheus:
    image: docker.io/prom/prometheus:v3.3.0
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus, --storage.tsdb.retention.size=1GB]
    configs: [{source: prometheus, target: /etc/prometheus/prometheus.yml}]
    secrets: [piccolo-key, piccolo-ca]
    volumes: ["prometheus:/prometheus"]
    mem_limit: 256m
    x-piccolo: {metrics: 9090}
  loki:
    image: docker.io/grafana/loki:3.5.0
    command: -config.file=/etc/loki/local-config.yaml
    volumes: ["loki:/loki"]
    # Each board sends its logs to its own localhost. Loki has no password, so the LAN is kept out.
    ports: ["127.0.0.1:3100:3100"]
    mem_limit: 256m
    x-piccolo: {logs: none}
  grafana:
    image: docker.io/grafana/grafana:12.0.0
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/grafana
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/cluster.json
    secrets: [grafana]
    configs:
      - {source: datasources, target: /etc/grafana/provisioning/datasources/piccolo.yaml}
      - {source: providers, target: /etc/grafana/provisioning/dashboards/piccolo.yaml}
      - {source: cluster, target: /etc/grafana/dashboards/cluster.json}
      - {source: board, target: /etc/grafana/dashboards/board.json}
      - {source: app, target: /etc/grafana/dashboards/app.json}
    ports: ["3000:3000"]
    volumes: ["grafana:/var/lib/grafana"]
    mem_limit: 256m
volumes:
  prometheus:
  loki:
  grafana:
secrets:
  piccolo-key: {external: true}
  piccolo-ca: {external: true}
  grafana: {environment: GRAFANA_PASSWORD}
configs:
  prometheus:
    content: |
      global: {scrape_interval: 30s}
      scrape_configs:
        - job_name: piccolo
          scheme: https
          static_configs: [{targets: ["${MASTER:?the address of a master}:7443"]}]
          authorization: {credentials_file: /run/secrets/piccolo-key}
          tls_config: {ca_file: /run/secrets/piccolo-ca}
        - job_name: apps
          http_sd_configs:
            - url: https://${MASTER}:7443/api/v1/prometheus/targets
              authorization: {type: Bearer, credentials_file: /run/secrets/piccolo-key}
              tls_config: {ca_file: /run/secrets/piccolo-ca}
          authorization: {credentials_file: /run/secrets/piccolo-key}
          tls_config: {ca_file: /run/secrets/piccolo-ca}
  datasources:
    content: |
      apiVersion: 1
      datasources:
        - {name: Prometheus, uid: prometheus, type: prometheus, access: proxy, url: "http://prometheus:9090", isDefault: true}
        - {name: Loki, uid: loki, type: loki, access: proxy, url: "http://loki:3100"}
  providers:
    content: |
      apiVersion: 1
      providers:
        - {name: piccolo, type: file, options: {path: /etc/grafana/dashboards}}
  cluster: {file: dashboards/cluster.json}
  board: {file: dashboards/board.json}
  app: {file: dashboards/app.json}
