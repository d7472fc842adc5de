-- The key makes a redelivered message harmless.
create table if not exists readings (sensor text, n int, at timestamptz default now(), primary key (sensor, n));
