#!/bin/sh
# Starts Debian's nginx with the paths of the official image.
set -e
echo 'server { listen 80; root /usr/share/nginx/html; }' >/etc/nginx/sites-available/default
ln -sf /dev/stdout /var/log/nginx/access.log
ln -sf /dev/stderr /var/log/nginx/error.log
exec nginx -g 'daemon off;'
