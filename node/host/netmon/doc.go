// Package netmon queries and watches the kernel's network state: addresses, links and firewall rules.
package netmon
