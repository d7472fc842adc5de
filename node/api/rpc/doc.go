// Package rpc serves the gRPC services of piccolo.v1: it translates between the
// wire and api.Service and decides nothing itself.
package rpc
