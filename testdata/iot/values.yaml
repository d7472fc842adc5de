image: localhost/real:1
host: iot.example.org
replicas: 2
# An existing Secret with the key "password".
databaseSecret: db
