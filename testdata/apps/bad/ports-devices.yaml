services:
  web:
    image: a
    ports: ['8000-8010:80', '90:90', {target: 90, published: '90'}]
    devices: ['gpu=all', ttyUSB0]
    logging: {driver: syslog}
    ulimits: {nofile: {soft: 5, hard: 4}}
