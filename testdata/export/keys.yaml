# Keys and awkward values that `piccolo app config` must reproduce.
name: every_key
x-piccolo:
  logs: {to: loki, url: "http://logs:3100", secret: loki}
  stay_local: true
services:
  My_Web:
    image: web:1
    pull_policy: always
    platform: linux/arm64
    container_name: front
    entrypoint: []
    command: [sh, -c, "echo $$HOME\n\t 'a: b' #c", "", "1", "null", "no", "- x", "22:22", "a,b"]
    environment:
      {EMPTY: "", "NO": "no", NUMBER: "010", LINES: "\n a\n\n", ESCAPE: "\e[1m\u202e\u00a0é", PRICE: "$$5 $${X}", A$B: "~", "<<": "*x", DATE: "2026-01-02"}
    labels: {a.b: ""}
    annotations: {c: d}
    hostname: "{{.Node.Hostname}}"
    domainname: example.org
    user: "10:10"
    group_add: ["20", audio]
    working_dir: /srv
    tty: true
    stdin_open: true
    init: true
    ports: ["80:8080", "53:53/udp", "127.0.0.1:81:81", "[::1]:82:82", "83", {target: 84, published: 84, mode: host}]
    expose: ["90", 91/udp]
    networks: {z: {priority: 5, aliases: [www]}, a: {ipv4_address: 10.9.0.5, ipv6_address: "fd00::5", mac_address: "02:00:00:00:00:01"}}
    extra_hosts: ["gw:host-gateway", "six:[::1]", "two:10.0.0.1", "two:10.0.0.2"]
    dns: [10.0.0.1]
    dns_search: [lan]
    dns_opt: ["ndots:1"]
    volumes:
      - /anonymous
      - d:/d
      - dd:/dd:ro
      - {type: volume, source: dd, target: /sub, volume: {nocopy: true, subpath: x}}
      - {type: bind, source: "/a:b", target: /colon}
      - {type: bind, source: /mnt, target: /mnt, bind: {propagation: rslave, selinux: z}}
      - /var/run/docker.sock:/var/run/docker.sock
      - {type: tmpfs, target: /long, tmpfs: {size: 1000, mode: 0o1777}}
    tmpfs: [/first, "/second:size=2m,mode=700,noexec,ro", /third]
    devices: [/dev/ttyUSB0, "/dev/video0:/dev/camera:r"]
    secrets: [token, {source: shared, target: /key, uid: "1", gid: "2", mode: 0o400}]
    configs: [{source: proxy, target: /proxy.conf, mode: 0}]
    privileged: true
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    read_only: true
    pid: host
    ipc: host
    sysctls: {net.core.somaxconn: 1024}
    ulimits: {nofile: {soft: 10, hard: 20}, core: 0, memlock: -1}
    shm_size: 5g
    oom_score_adj: -10
    healthcheck: {interval: 1m30s}
    logging: {driver: journald, options: {tag: web}}
    stop_signal: SIGINT
    stop_grace_period: 0s
    depends_on: {job: {condition: service_completed_successfully, required: false}}
    deploy:
      resources: {limits: {cpus: 0.1, memory: 100m, pids: -1}, reservations: {cpus: 0.00001, memory: "6000001"}}
      restart_policy: {condition: on-failure, max_attempts: 3, delay: 2s, window: 1m}
      update_config: {parallelism: 0, delay: 1s, max_failure_ratio: 0.3, order: stop-first, failure_action: continue}
      rollback_config: {monitor: 1s}
      placement: {constraints: [node.role!=manager], preferences: [{spread: node.site}], max_replicas_per_node: 1}
    x-piccolo:
      {host: example.org, path: /api, port: 8080, certificate: tls, protocol: h2c, allow_from: [10.0.0.0/8, "::1"], basic_auth: users, trusted_proxies: [10.0.0.0/8, "::1"], metrics: 9100/m,
       devices: exclusive, site: barn, offline: {stop_after: 10m}, move_after: 0s, disposable: [/var/cache]}
  job: {image: "job:1", healthcheck: {disable: true}, deploy: {replicas: 0}, network_mode: none}
  agent: {image: "agent:1", restart: "on-failure:2", deploy: {mode: global}, network_mode: bridge, x-piccolo: {logs: none}}
  wiki: {image: "wiki:1", x-piccolo: {host: wiki.example.org, port: 80, forward_auth: {address: "http://auth.sso:9091/verify?a=b", headers: [Remote-User, Remote-Groups]}}}
  sidecar: {image: "side:1", restart: "no", network_mode: "container:db"}
  db:
    image: db:1
    networks: [z, other]
    volumes: [./data:/data, "kept:/kept"]
    x-piccolo: {copies: 1, max_loss: 5s, backup: {to: nas, every: 1d, keep: 7d}}
  files: {image: "files:1", volumes: ["nfs:/nfs"]}
  cache: {image: "cache:1", volumes: ["cache:/cache", "named:/named"]}
volumes:
  dd: {x-piccolo: {backup: {to: nas, stop: true}}}
  d: {labels: {a: b}}
  kept: {x-piccolo: {copies: 1, size: 2GiB, history: 100m}}
  nfs: {driver_opts: {type: nfs, o: addr=nas, device: ":/files"}}
  cache: {name: the-cache, x-piccolo: {floating: true}}
  named: {external: true}
networks:
  z: {internal: true, labels: {a: b}}
  a: {enable_ipv6: true, ipam: {config: [{subnet: 10.9.0.0/24, gateway: 10.9.0.254}, {subnet: "fd00::/64"}]}}
  other: {external: true, name: proxy}
secrets:
  token: {environment: TOKEN}
  shared: {external: true, name: shared-key}
configs:
  proxy: {content: "upstream db:5432"}
