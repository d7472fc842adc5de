// Package codec encodes the gRPC messages of the API's server and of the agent's connection.
package codec
