// Package dockerhost is the Docker side of `piccolo up --from-docker`. It talks to the engine on its socket, finds a
// Compose project and its data, and hands the service over so that exactly one side serves. DESIGN.md has the rules.
package dockerhost
