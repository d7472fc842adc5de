// Package names is the DNS server for a node's containers. It resolves service names and forwards other queries.
package names
