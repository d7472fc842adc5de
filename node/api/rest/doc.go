// Package rest serves Piccolo's API over HTTP: JSON in snake_case, problem documents for errors (RFC 9457), a watch
// stream of server-sent events, and the OpenAPI document.
//
// A Handler authenticates the caller and translates between HTTP and package api, which makes all other decisions. A
// Server runs the TLS port shared by REST and gRPC, and the local socket for root. It enforces the limits that keep
// clients from overloading a board.
//
// A request is authenticated by a client certificate, a bearer token, the console cookie or the local socket.
// Cross-origin browser requests cannot change anything.
package rest
