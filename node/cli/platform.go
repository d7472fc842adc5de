package cli

import (
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
)

// needsLinux refuses, on a laptop with another system, a command that works on the node of this machine.
func needsLinux(system, command string) error {
	ofNodes := []string{"init", "join", "run", "guard", "tunnel", "leave", "reset", "check", "recover", "backup restore", "upgrade board", "upgrade-begin", "upgrade-watch"}
	if system == "linux" || !slices.Contains(ofNodes, strings.TrimPrefix(command, "piccolo ")) {
		return nil
	}
	return api.Invalidf("%s needs Linux, and this machine runs %s", command, system).
		WithHint("type it on a board; from here, `piccolo install` sets boards up and `piccolo login` reaches their cluster")
}
