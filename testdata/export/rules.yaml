# Rules and the keys around them, which `piccolo app config` must reproduce.
name: rules
x-piccolo:
  timezone: Europe/Berlin
  mqtt: {service: broker, secret: login}
  signals:
    gear: {topic: car/gear, field: a.b, default: "", expires: 10s}
    away: {default: false}
    code: {default: "1"}
    queue: {metric: queue_length, default: 0}
    big: {default: 1e21}
services:
  broker: {image: "mqtt:1", x-piccolo: {priority: high, egress: []}}
  dump:
    image: dump:1
    x-piccolo: {priority: low, rules: [{at: "30 2 * * *", do: run, timeout: 2h, late: 1h}]}
  cloud:
    image: cloud:1
    oom_score_adj: 7
    devices: [nvidia.com/gpu=0, /dev/dri]
    x-piccolo:
      priority: low
      egress: ["192.168.1.20:502", "internet:443"]
      rules:
        - {name: cron, every: 5m, do: exec, command: [sh, -c, "echo $$HOME"]}
        - {at: "0 4 * * *", do: update, wait: 72h}
        - {when: 'signals.gear == "park"', clear: signals.away, for: 2s, do: alert, message: "a: b", severity: error}
        - {when: signals.queue > 5, do: set, signal: away}
        - {at: "0 8 * * *", do: grow, to: 3}
  api:
    image: api:1
    gpus: [{device_ids: [all, "0:1", "1:1"]}]
    devices: [nvidia.com/gpu=all]
    x-piccolo: {metrics: 9100, autoscale: {min: 2, max: 5, signal: queue, per_instance: 2.5}}
secrets:
  login: {environment: TOKEN}
