# GET / returns the version, /hits a counter in Redis, and /count the number of rows in PostgreSQL.
# It sets no timeouts, as many programs do not: a connection to a lost board must fail by itself.
use strict;
use warnings;
use IO::Socket::INET;

$| = 1;
$SIG{CHLD} = 'IGNORE';
$ENV{PGPASSWORD} = `cat /run/secrets/db-password`;
my %commands = ('/hits' => 'redis-cli -h cache incr hits', '/count' => q{psql -Atc 'select count(*) from readings'});
my $server = IO::Socket::INET->new(LocalPort => 8080, Listen => 64, ReuseAddr => 1) or die "listen: $@\n";
print "api $ENV{VERSION} listens\n";
while (1) {
  my $client = $server->accept or next;
  next if fork // 1;
  close $server;
  my ($path) = (<$client> // '') =~ /^\S+ (\S+)/ or exit;
  while (<$client>) { last if /^\r?$/ }
  my ($status, $body) = ('200 OK', "version $ENV{VERSION}\n");
  if ($commands{$path}) {
    $body = `$commands{$path} 2>&1`;
    $status = '503 Service Unavailable' unless $body =~ /^\d+$/;
  }
  print $client "HTTP/1.0 $status\r\nContent-Type: text/plain\r\nContent-Length: " . length($body) . "\r\n\r\n$body";
  exit;
}
