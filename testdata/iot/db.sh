#!/bin/sh
# A short form of the official PostgreSQL image's entrypoint.
set -e
data=/var/lib/postgresql/data
chown postgres:postgres $data
chmod 700 $data
install -d -o postgres /run/postgresql
as_postgres="setpriv --reuid postgres --regid postgres --init-groups"
if [ ! -s $data/PG_VERSION ]; then
  $as_postgres initdb -D $data --pwfile=/run/secrets/db-password --auth-host=scram-sha-256
  echo 'host all all all scram-sha-256' >>$data/pg_hba.conf
  sync $data/pg_hba.conf
fi
exec $as_postgres postgres -D $data -c listen_addresses='*'
