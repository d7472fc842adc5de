package cli

import (
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/alerts"
	"piccolo.io/piccolo/node/feature/appexport"
	"piccolo.io/piccolo/node/feature/clusters"
	"piccolo.io/piccolo/node/feature/container"
	"piccolo.io/piccolo/node/feature/expected"
	"piccolo.io/piccolo/node/feature/forecast"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/reboot"
	"piccolo.io/piccolo/node/feature/rules"
	"piccolo.io/piccolo/node/feature/storage"
	"piccolo.io/piccolo/node/feature/upgrade"
	"piccolo.io/piccolo/node/feature/users"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

func featureCommands() []op.Command {
	return slices.Concat(
		alerts.Commands(),
		appexport.Commands(),
		clusters.Commands(),
		container.Commands(),
		expected.Commands(),
		forecast.Commands(),
		operation.Commands(),
		rules.Commands(),
		reboot.Commands(),
		storage.Commands(),
		upgrade.Commands(),
		users.Commands(),
		volume.Commands(),
		volumebackup.Commands(),
	)
}
