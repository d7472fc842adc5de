apiVersion: v2
name: iot
description: Mosquitto, PostgreSQL, Redis and an API behind nginx
version: 1.0.0
appVersion: "1"
