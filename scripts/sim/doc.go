// Package sim runs the operations of scripts/chaos/life on simulated time: four daemons with real etcd, gossip and TLS, and the
// real command line, all in one process. Podman and the services are simulated. Use `make sim`; see docs/dev/testing.md.
package sim
