// Command openapi generates node/api/rest/openapi.yaml and docs/api-routes.md from the declared operations of the API
// and of all features. Run it with `go generate ./scripts/openapi`.
//
// Schemas come from the Go types, and descriptions from their doc comments. overlay.yaml adds what Go cannot express.
// A new operation with a JSON request and response needs no entry there.
package main

//go:generate go run . ../..
