x-piccolo:
  timezone: Europe/Berln
  mqtt: {url: "mqtt://me:secret@broker"}
  signals:
    gear: {topic: car/+, default: drive}
    away: {defualt: false}
    my-signal: {default: [1]}
    queue: {metric: jobs_waiting, service: api, default: 0}
services:
  api:
    image: a
    volumes: [data:/data]
    depends_on: [dump]
    x-piccolo:
      metrics: 9100
      priority: urgent
      egress: ["example.org:443"]
      autoscale: {min: 3, max: 2, cpu: 70, memory: 100}
  dump:
    image: a
    restart: always
    x-piccolo:
      rules:
        - {at: "0 0 30 2 *", do: run}
        - {at: "TZ=UTC", do: run}
        - {at: "61 * * * *", do: exec, command: php cron.php}
        - {when: online, do: enable}
        - {every: 1s, do: restart, to: 3}
        - {do: reboot}
        - {at: "@reboot", do: check, late: 1d}
  display:
    image: a@sha256:0000000000000000000000000000000000000000000000000000000000000000
    x-piccolo:
      rules:
        - {name: a, when: 'signals.gaer == "park"', do: alert}
        - {name: b, when: signals.gear > 3, do: alert}
        - {name: c, when: signals.gear, do: alert}
        - {name: d, when: online, do: alert}
        - {name: e, when: time.second == 0, do: alert}
        - {name: f, when: len(signals) > 0, do: alert}
        - {name: g, when: 'any(secrets, .age > 1)', do: alert}
        - {name: h, when: 'any(nodes, .ID == "")', do: alert}
        - {when: signals.queue > 0, do: enable}
        - {when: service.cpu > 1, do: exec, command: [a]}
        - {at: "0 4 * * *", do: set, signal: gear}
        - {at: "0 4 * * *", do: update}
        - run
volumes:
  data:
