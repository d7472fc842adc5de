// Package cli implements the piccolo command line. It turns arguments, environment variables and the configuration file
// into calls to package node or the API, and prints the result as a table, JSON or YAML.
//
// Results go to stdout; progress, warnings and errors go to stderr. Package api maps the kind of an error to the exit
// code. There is one file per noun. args.go reorders the arguments first, because urfave/cli stops parsing flags at the
// first positional argument.
package cli
