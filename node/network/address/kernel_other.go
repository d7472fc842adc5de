//go:build !linux

package address

// There is no neighbor table without netlink.
const missing = 0
