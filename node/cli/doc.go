// Package cli implements the piccolo command line. It turns arguments, environment variables and the configuration file
// into calls to package node or the API, and prints the result as a table, JSON or YAML.
//
// Results go to stdout; progress, warnings and errors go to stderr. Package api maps the kind of an error to the exit
// code. There is one file per noun, and command.go lists their commands. A package in node/feature declares its own as
// op.Command values, and features.go lists those. args.go reorders the arguments first, because urfave/cli stops parsing
// flags at the first positional argument.
package cli
