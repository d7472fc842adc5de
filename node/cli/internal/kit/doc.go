// Package kit holds what all commands share. A Command declares a command. A Session connects to the server that the
// settings or the saved contexts select, finds the Compose project and its services, asks the user, and prints
// results and errors.
package kit
