package cli

import (
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/expected"
	"piccolo.io/piccolo/node/feature/silence"
)

// featureCommands returns the commands of the packages in node/feature.
func featureCommands() []op.Command {
	return slices.Concat(
		expected.Commands(),
		silence.Commands(),
	)
}
