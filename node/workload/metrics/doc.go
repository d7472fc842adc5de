// Package metrics defines the metrics endpoint of a service, the request that scrapes it, and the usage history of a
// node.
package metrics
