#!/bin/sh
# Starts Debian's Mosquitto with the paths of the official image.
set -e
install -d -o mosquitto /mosquitto/data
exec mosquitto -c /mosquitto/config/mosquitto.conf
