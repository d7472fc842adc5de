package cli

import (
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
)

// needsLinux returns an error if command operates on the local node and system is not Linux.
func needsLinux(system, command string) error {
	ofNodes := []string{
		"init", "join", "run", "guard", "tunnel", "leave", "reset", "check", "recover",
		"backup restore", "upgrade board", "upgrade-begin", "upgrade-watch",
	}
	if system == "linux" || !slices.Contains(ofNodes, strings.TrimPrefix(command, "piccolo ")) {
		return nil
	}
	return api.Invalidf("%s requires Linux, but this machine runs %s", command, system).
		WithHint("run it on a board; " +
			"from this machine, use `piccolo install` to set up boards and `piccolo login` to manage their cluster")
}
