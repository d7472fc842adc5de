// Package cli implements the piccolo command line. It turns arguments, environment variables and the configuration file
// into calls to package node or the API, and prints the result as a table, JSON or YAML. Results go to stdout;
// progress, warnings and errors go to stderr. Package api maps the kind of an error to the exit code.
//
// This package assembles the command tree, and provides help and completion. command.go lists the commands. A package
// in node/feature declares its own as op.Command values, and features.go lists those. args.go reorders the arguments
// first, because urfave/cli stops parsing flags at the first positional argument.
//
// The commands are in the packages below internal:
//
//   - appcmd deploys a project, and shows and changes apps.
//   - containercmd observes and enters containers.
//   - imagecmd pushes and lists images.
//   - clustercmd shows and changes the cluster.
//   - boardcmd acts on a machine, and runs the daemon.
//   - adapter runs the commands that features declare.
//
// They build on kit (connection, contexts, input, output and errors), settings, display and dockerhost.
//
// The tests of these packages are here, because a test binary of each would link etcd and Podman once more. Some of
// their functions are exported only for these tests.
package cli
