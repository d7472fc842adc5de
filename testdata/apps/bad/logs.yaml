x-piccolo:
  logs: {to: loki, url: "https://me:hunter2@loki.example.org"}
services:
  web:
    image: a
    x-piccolo:
      metrics: /metrics
      logs: {to: syslog, url: "udp://logs:514"}
