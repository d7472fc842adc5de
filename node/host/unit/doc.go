// Package unit embeds piccolo.service and installs, starts, stops and disables it through systemd's D-Bus API. It also
// runs helper commands as transient services.
//
// The service file is identical on every machine and matches the one in the release. Machine-specific settings, such as
// the data directory or the path of the binary, go into the configuration file and, if systemd needs them, into a
// drop-in that upgrades never overwrite.
package unit
