services:
  web:
    image: a
    uts: host
    userns_mode: keep-id
    volumes_from: [db]
    pre_start: [{command: a, dns: 192.0.2.1}]
  db:
    imag: b
    ports: ['80:80']
    deploy:
      resources:
        reservations:
          devices: [{driver: amd, capabilities: [gpu]}]
