// Package compose converts Compose files to a workload.App, using compose-go.
//
// An unsupported feature is an error, and a setting that can safely be ignored is a warning. Both include the file,
// line and key. The package reads only the given files and the files that they refer to, and never uses the network.
package compose
