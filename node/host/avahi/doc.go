// Package avahi resolves .local names through the machine's Avahi daemon.
//
// Other programs do that with the C library's plug-in nss-mdns, which a static binary cannot load.
package avahi
