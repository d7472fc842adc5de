name: netboot
services:
  server:
    build: .
    network_mode: host
    cap_add: [NET_ADMIN, NET_RAW]
    environment:
      MAC: ${MAC:?list the MAC addresses of the boards to install}
      INTERFACE: ${INTERFACE:-eth0}
    volumes: [./image:/image]
    x-piccolo:
      probes:
        ready: {tcp: 8069, start_period: 10m}
