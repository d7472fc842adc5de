package cli

import (
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload/compose"
)

// shortCommands are commands of `piccolo app` without that word, as in Docker Compose.
func (a *app) shortCommands() []*ucli.Command {
	down := a.appRemoveCommand()
	down.Aliases = append(down.Aliases, "down")
	down.Flags = append(down.Flags, orphansFlag(), &ucli.BoolFlag{Name: "volumes", Aliases: []string{"v"}, Hidden: true})
	remove := down.Action
	down.Action = func(c *ucli.Context) error {
		if c.Bool("volumes") {
			return api.Invalidf("piccolo deletes no volumes").
				WithHint("leave --volumes out; `piccolo volume ls` tells which board has a volume, and `podman volume rm` there deletes it")
		}
		return remove(c)
	}
	list := []*ucli.Command{a.appRestartCommand(), a.appStopCommand(), a.appStartCommand(), a.appScaleCommand(), a.appRollbackCommand(), down}
	for _, c := range list {
		c.Category = "Short for `piccolo app …`"
		c.Description = strings.ReplaceAll(c.Description, "piccolo app "+c.Name, "piccolo "+c.Name)
	}
	return list
}

// orphansFlag is Docker Compose's, for what is done anyway: a service that the file does not have goes.
func orphansFlag() ucli.Flag { return &ucli.BoolFlag{Name: "remove-orphans", Hidden: true} }

// habits are what people type who know Docker, Swarm, Kubernetes or k3s, with what does that here.
func habits() map[string]string {
	const (
		apps   = "`piccolo app ls` lists the apps"
		nodes  = "`piccolo node ls` lists the nodes"
		all    = "`piccolo ps` lists the containers"
		show   = "`piccolo app show APP` tells how an app is, `piccolo node show NODE` how a node is"
		deploy = "`piccolo deploy -f compose.yaml` runs a Compose file"
		change = "see: piccolo app --help"
		board  = "see: piccolo node --help"
		drain  = "`piccolo node maintenance NODE` moves the work away, `piccolo node resume NODE` ends that"
		first  = "`piccolo init` makes a cluster with this machine as its master"
		join   = "`piccolo join` brings this machine into a cluster"
		both   = "`piccolo init` on the first board and `piccolo join` on the others install the service"
	)
	return map[string]string{
		"get": apps, "get all": apps, "get deploy": apps, "get deployment": apps, "get deployments": apps, "get service": apps, "get services": apps, "get svc": apps,
		"get node": nodes, "get nodes": nodes, "get no": nodes, "get pod": all, "get pods": all, "get po": all,
		"get events": "`piccolo events` shows what happened", "get secrets": "`piccolo secret ls` lists the secrets", "get configmaps": "`piccolo config ls` lists the configs",
		"describe": show, "describe node": "`piccolo node show NODE` tells how a node is", "inspect": show,
		"apply": deploy, "create": deploy, "delete": change, "kill": change, "edit": deploy,
		"upgrade rollback": "`piccolo upgrade back` undoes the last upgrade", "upgrade undo": "`piccolo upgrade back` undoes the last upgrade",
		"rollout": change, "rollout undo": "`piccolo rollback APP` goes back to an older revision", "rollout restart": "`piccolo restart APP` recreates its containers",
		"rollout history": "`piccolo app history APP` lists the revisions", "history": "`piccolo app history APP` lists the revisions",
		"drain": drain, "cordon": drain, "uncordon": "`piccolo node resume NODE` ends a node's maintenance",
		"cluster-info": "`piccolo status` shows how the cluster is", "info": "`piccolo status` shows how the cluster is",

		"stack": change, "stack deploy": deploy, "stack up": deploy, "stack ls": apps, "stack ps": "`piccolo app show APP` lists its instances", "stack services": "`piccolo app show APP` lists its instances",
		"service": change, "service ls": apps, "service ps": "`piccolo app show APP` lists its instances", "service create": deploy, "service update": deploy,
		"service logs": "`piccolo logs APP/SERVICE` shows what a service writes", "service scale": "`piccolo scale APP SERVICE=NUMBER` changes how many there are",
		"node drain": drain, "node cordon": drain, "node uncordon": "`piccolo node resume NODE` ends a node's maintenance", "node update": board, "node inspect": "`piccolo node show NODE` tells how a node is",
		"node ps": "`piccolo ps NODE` lists a node's containers",
		"swarm":   both, "swarm init": first, "swarm join": join, "swarm join-token": "`piccolo token create` prints the line to type on a new board",

		"compose": "leave out the word compose, as in `piccolo up -d`", "docker": "leave out the word docker, as in `piccolo ps`", "podman": "leave out the word podman, as in `piccolo ps`", "kubectl": "leave out the word kubectl: `piccolo ps` lists the containers", "ls": apps, "container": all, "container ls": all, "containers": all, "pods": all, "nodes": nodes, "apps": apps, "services": apps,
		"images": "`piccolo image ls` lists the images", "push": "`piccolo image push IMAGE` sends an image into the cluster",
		"pull": "nodes fetch images by themselves; `piccolo deploy --pull always` asks the registries again", "attach": "`piccolo logs -f APP` follows what an app writes",
		"build": "`piccolo deploy --build` builds the images of a Compose file",

		"server": first, "agent": join, "start-master": first, "uninstall": "docs/install.md says how to remove piccolo from a board",
	}
}

// habit is what to use instead of typed, of whose words the first known ones are commands; "" where nobody has that habit.
func habit(typed []string, known int) string {
	for n := min(len(typed), 2); n > known; n-- {
		if hint := habits()[strings.Join(typed[:n], " ")]; hint != "" {
			return hint
		}
	}
	return ""
}

// destructive reports whether a command ends or deletes something, so that nobody is led to it by a guess.
func destructive(c *ucli.Command) bool {
	return slices.Contains([]string{"rm", "reset", "leave", "recover", "restore", "demote", "stop", "restart", "rollback", "maintenance"}, c.Name)
}

// nameDirectoryApp tells of a command without an app which one the Compose file of this directory describes.
func (a *app) nameDirectoryApp(c *ucli.Context, missing error) error {
	read, err := compose.Load(c.Context, compose.Options{Dir: ".", Env: a.environment()})
	if err != nil || read.App.Name == "" {
		return missing
	}
	return classify(missing).WithHint("the Compose file here is of app %s: %s %s", read.App.Name, c.Command.HelpName, read.App.Name)
}
