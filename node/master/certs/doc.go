// Package certs keeps a certificate for each website's host. The scheduler issues one from the cluster's CA at once,
// and the leader replaces it with one from the ACME directory, if the cluster has one.
package certs
