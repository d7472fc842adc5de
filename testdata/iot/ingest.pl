# Stores each message on sensors/NAME, a whole number, as a row, and acknowledges it only after the commit.
# mosquitto_sub acknowledges on receipt, so this speaks MQTT 3.1.1 itself. The broker keeps the session, and
# delivers again what was not acknowledged. On any error the program exits, and Piccolo restarts it.
use strict;
use warnings;
use IO::Socket::INET;
use IPC::Open2;

$| = 1;
$ENV{PGPASSWORD} = `cat /run/secrets/db-password`;
open2(my $answers, my $db, qw(psql -Atq -v ON_ERROR_STOP=1));
my $broker = IO::Socket::INET->new('mqtt:1883') or die "connect to the broker: $@\n";

sub send_packet { my ($type, $body) = @_; print $broker pack('C C/a*', $type, $body) or die "write to the broker: $!\n" }

sub receive {
  my ($size) = @_;
  (read($broker, my $bytes, $size) // -1) == $size or die "the broker closed the connection\n";
  return $bytes;
}

sub receive_packet {
  my ($type, $size) = (ord receive(1), 0);
  for my $shift (0, 7, 14, 21) {
    my $byte = ord receive(1);
    $size |= ($byte & 127) << $shift;
    last if $byte < 128;
  }
  return ($type, receive($size));
}

send_packet(0x10, pack('n/a* C C n n/a*', 'MQTT', 4, 0, 0, 'ingest'));    # CONNECT, with a persistent session
send_packet(0x82, pack('n n/a* C', 1, 'sensors/+', 1));                   # SUBSCRIBE, QoS 1
while (1) {
  my ($type, $body) = receive_packet();
  print "ingest $ENV{VERSION} is subscribed\n" if $type == 0x90;
  next if $type >> 4 != 3;                                                # not a PUBLISH
  my ($topic, $id, $payload) = unpack($type & 6 ? 'n/a* a2 a*' : 'n/a* a0 a*', $body);
  if ("$topic $payload" =~ m{^sensors/([\w-]+) (\d{1,9})\z}a) {
    print $db "insert into readings values ('$1', $2) on conflict do nothing;\n\\echo committed\n";
    defined <$answers> or die "the database closed the connection\n";
  }
  send_packet(0x40, $id) if length $id;                                   # PUBACK
}
