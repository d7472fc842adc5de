//go:build !linux

package address

// Without netlink there are no neighbours to judge.
const missing = 0
