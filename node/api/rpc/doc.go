// Package rpc serves the piccolo.v1 gRPC services. It only translates between the wire format and api.Service.
package rpc
