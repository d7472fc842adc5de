// Package client provides clients for both APIs. Agent is a node's gRPC connection to a master. HTTP is the REST client
// that commands use, over the local socket or to a master.
//
// Server errors are returned as errors of package api.
package client
