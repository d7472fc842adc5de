// Package network manages a node's part of the cluster network: the kernel rules that route traffic to services, the
// tunnels to other nodes, and DNS.
package network
