services:
  web:
    image: a
    labels: {io.piccolo.app: x}
    hostname: 'a b'
    stop_signal: '!!'
    umask: 01000
    user: ${NOPE}
