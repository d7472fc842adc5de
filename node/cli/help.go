package cli

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/cli/internal/settings"
)

// tasks lists the top-level commands by task. Each entry is "  COMMAND, COMMAND\tdescription".
const tasks = `Deploy apps:
  deploy, convert	deploy a Compose file; create one from Kubernetes manifests
  app	list apps, and show their status, history and changes
  start, stop, restart	control an app or a service
  scale, rollback, rm	set replicas; return to a revision; remove an app
  secret, config, image	provide passwords, files and your own images
  rule, signal	run jobs and automation

Watch and debug:
  status, health, ui	check the cluster; open the web console
  ps, top	list containers; show their CPU and memory usage
  logs, events	show the output of containers; show what happened
  exec, run	run a command in a service's container, or in a new one
  cp, port-forward	copy files; reach a port
  alert	list alerts and set up notifications

Protect data:
  volume, forecast	manage the data of apps; see what a lost node would do
  backup, restore	back up volumes and the cluster; start again on new boards
  recover	continue without lost masters

Run the cluster:
  install, card	set up boards over SSH, or from an SD card
  node, upgrade	add, drain, reboot and remove nodes; upgrade piccolo
  network, address	inspect the network; manage floating addresses
  topology, cluster	change cluster settings; link several clusters

Manage access:
  login, context, ca	log in; switch between clusters; save the CA certificate
  user, key, token, audit	manage users and credentials; see who changed what

On a board:
  init, join, discover	create a cluster; join one; find its masters
  check, run	check the requirements; run the daemon
  leave, reset	leave the cluster; delete the node's identity
`

// overview returns the page of `piccolo --help`. Commands that tasks does not name are listed after it.
func overview(commands []*ucli.Command) string {
	var listed, others []string
	page := "Usage: piccolo COMMAND [options] [arguments]\n\n"
	for line := range strings.Lines(tasks) {
		if names, description, ok := strings.Cut(line, "\t"); ok {
			listed = append(listed, strings.FieldsFunc(names, func(r rune) bool {
				return r == ',' || unicode.IsSpace(r)
			})...)
			line = fmt.Sprintf("%-27s%s", names, description)
		}
		page += line
	}
	for _, c := range commands {
		if !c.Hidden && !slices.Contains(listed, c.Name) {
			others = append(others, c.Name)
		}
	}
	return page + "\nOther commands: " + strings.Join(others, ", ") + "\n\nOptions:\n" + settingsHelp(false) +
		"\nName a service APP/SERVICE and a volume APP/VOLUME. Omit APP/ if the name is unique.\n" +
		"Run `piccolo COMMAND --help` for a command's options and examples.\n"
}

// managesNode reports whether a command uses the daemon's settings.
func managesNode(path string) bool {
	return slices.Contains([]string{"init", "join", "run", "check", "leave", "reset", "recover", "backup restore"}, path)
}

// helpTemplate adds the daemon's settings to the help of the commands that use them. It returns "" for the others.
func helpTemplate(path string) string {
	if !managesNode(path) {
		return ""
	}
	return ucli.CommandHelpTemplate + "\nNODE OPTIONS:\n" + settingsHelp(true) +
		"\n   Flags override the environment, which overrides the configuration file (key: value).\n"
}

// describeShortRun puts the help of `piccolo run SERVICE`, which arrange turns into appRun, before the help of the
// daemon, which has the same name.
func describeShortRun(daemon, appRun *ucli.Command) {
	page := "USAGE:\n   piccolo run [options] " + appRun.ArgsUsage + "\n\nDESCRIPTION:\n"
	description := "Short for `piccolo app run`: " + appRun.Usage + ".\n" + appRun.Description
	for line := range strings.SplitSeq(description, "\n") {
		page += strings.TrimRight("   "+line, " ") + "\n"
	}
	page += "\nOPTIONS:\n"
	for _, f := range appRun.VisibleFlags() {
		page += "   " + f.String() + "\n"
	}
	daemon.CustomHelpTemplate = page + "\nWithout a service, the command is the daemon.\n\n" + daemon.CustomHelpTemplate
}

// settingsHelp lists either the daemon's settings or the client's.
func settingsHelp(daemon bool) (lines string) {
	for _, s := range settings.Table() {
		if !s.Hidden && daemon == (s.Node || s.Name == "config") {
			lines += "   " + s.Flag().String() + "\n"
		}
	}
	return lines
}
