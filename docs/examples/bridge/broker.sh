#!/bin/sh
# Runs Mosquitto: as a site's broker if HUB is set, and otherwise as the hub.
set -eu

fail() {
  echo "$1" >&2
  exit 2
}

key=$(cat /run/secrets/bridge-key)
echo "$key" | grep -Eqx '([0-9a-f]{2}){16,64}' || fail "the secret bridge-key must have 32 to 128 hex digits"
[ -z "$HUB" ] || echo "$SITE" | grep -Eqx '[a-z0-9-]+' || fail "set SITE to this site's name, such as farm"

umask 077
mkdir -p /run/broker
cd /run/broker
echo "sites:$key" >keys
echo "mqtt:$(cat /run/secrets/mqtt-password)" >passwords
mosquitto_passwd -U passwords

cat >mosquitto.conf <<CONF
persistence true
persistence_location /var/lib/mosquitto/
# Each save rewrites the whole queue, so frequent saves would wear out an SD card.
autosave_on_changes true
autosave_interval 1000
# By default, Mosquitto drops all but the first 1,000 messages of an outage.
max_queued_messages 100000
max_queued_bytes 50000000
# With per_listener_settings, Mosquitto would drop the messages of saved sessions after a restart.
password_file /run/broker/passwords

listener 1883
CONF

if [ -z "$HUB" ]; then
  cat >>mosquitto.conf <<CONF
listener 8883
psk_hint hub
psk_file /run/broker/keys
use_identity_as_username true
CONF
else
  cat >>mosquitto.conf <<CONF
connection hub
address $HUB:8883
bridge_identity sites
bridge_psk $key
remote_clientid $SITE
# Both brokers keep the session, and queue its messages, while the link is down.
cleansession false
keepalive_interval 15
restart_timeout 2 30
notification_topic links/$SITE
# At QoS 2, the bridge lost messages after a restart of the brokers.
topic # out 1 up/ up/$SITE/
topic # in 1 down/ down/$SITE/
CONF
fi

chown -R mosquitto: . /var/lib/mosquitto
exec mosquitto -c mosquitto.conf
