// Package addressing assigns numbers on the cluster network to nodes, networks, services and containers, and builds the
// network description that each node receives. It is pure.
package addressing
