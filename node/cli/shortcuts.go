package cli

import (
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"
)

// equivalents maps Docker, Swarm, Kubernetes and k3s commands to hints that name the Piccolo equivalent.
func equivalents() map[string]string {
	const (
		apps   = "run `piccolo app ls` to list the apps"
		nodes  = "run `piccolo node ls` to list the nodes"
		all    = "run `piccolo ps` to list the containers"
		show   = "run `piccolo app show APP` or `piccolo node show NODE` to see the details"
		deploy = "run `piccolo deploy -f compose.yaml` to deploy a Compose file"
		change = "see: piccolo app --help"
		board  = "see: piccolo node --help"
		drain  = "run `piccolo node drain NODE` to drain a node, and `piccolo node resume NODE` to undo that"
		first  = "run `piccolo init` to create a cluster with this machine as its master"
		join   = "run `piccolo join` to join this machine to a cluster"
		both   = "run `piccolo init` on the first board and `piccolo join` on the others"
	)
	return map[string]string{
		"get":              apps,
		"get all":          apps,
		"get deploy":       apps,
		"get deployment":   apps,
		"get deployments":  apps,
		"get service":      apps,
		"get services":     apps,
		"get svc":          apps,
		"get node":         nodes,
		"get nodes":        nodes,
		"get no":           nodes,
		"get pod":          all,
		"get pods":         all,
		"get po":           all,
		"get events":       "run `piccolo events` to list the events",
		"get secrets":      "run `piccolo secret ls` to list the secrets",
		"get configmaps":   "run `piccolo config ls` to list the configs",
		"describe":         show,
		"describe node":    "run `piccolo node show NODE` to see a node's details",
		"inspect":          show,
		"apply":            deploy,
		"create":           deploy,
		"delete":           change,
		"kill":             change,
		"edit":             deploy,
		"upgrade rollback": "run `piccolo upgrade back` to undo the last upgrade",
		"upgrade undo":     "run `piccolo upgrade back` to undo the last upgrade",
		"rollout":          change,
		"rollout undo":     "run `piccolo rollback APP` to roll back to an earlier revision",
		"rollout restart":  "run `piccolo restart APP` to recreate an app's containers",
		"rollout history":  "run `piccolo app history APP` to list the revisions",
		"history":          "run `piccolo app history APP` to list the revisions",
		"drain":            drain,
		"cordon":           drain,
		"uncordon":         "run `piccolo node resume NODE` to end a node's maintenance",
		"cluster-info":     "run `piccolo status` to see the cluster's status",
		"info":             "run `piccolo status` to see the cluster's status",

		"stack":            change,
		"stack deploy":     deploy,
		"stack up":         deploy,
		"stack ls":         apps,
		"stack ps":         "run `piccolo app show APP` to list an app's instances",
		"stack services":   "run `piccolo app show APP` to list an app's instances",
		"service":          change,
		"service ls":       apps,
		"service ps":       "run `piccolo app show APP` to list an app's instances",
		"service create":   deploy,
		"service update":   deploy,
		"service logs":     "run `piccolo logs APP/SERVICE` to see a service's logs",
		"service scale":    "run `piccolo scale APP SERVICE=NUMBER` to set the number of replicas",
		"node cordon":      drain,
		"node uncordon":    "run `piccolo node resume NODE` to end a node's maintenance",
		"node update":      board,
		"node inspect":     "run `piccolo node show NODE` to see a node's details",
		"node ps":          "run `piccolo ps NODE` to list a node's containers",
		"swarm":            both,
		"swarm init":       first,
		"swarm join":       join,
		"swarm join-token": "run `piccolo token create` to get the join command for a new board",

		"compose":      "omit the word compose, as in `piccolo up -d`",
		"docker":       "omit the word docker, as in `piccolo ps`",
		"podman":       "omit the word podman, as in `piccolo ps`",
		"kubectl":      "omit the word kubectl; run `piccolo ps` to list the containers",
		"ls":           apps,
		"container":    all,
		"container ls": all,
		"containers":   all,
		"pods":         all,
		"nodes":        nodes,
		"apps":         apps,
		"services":     apps,
		"images":       "run `piccolo image ls` to list the images",
		"push":         "run `piccolo image push IMAGE` to push an image to the cluster",
		"pull": "nodes pull images automatically; " +
			"run `piccolo app outdated` to check the registries for updates",
		"attach": "run `piccolo logs -f APP` to follow an app's logs",
		"build":  "run `piccolo deploy --build` to build the images of a Compose file",

		"server":       first,
		"agent":        join,
		"start-master": first,
		"uninstall":    "see docs/install.md for how to remove piccolo from a board",
	}
}

// equivalentHint returns the hint for the typed words, or "" if there is none. The first known words are valid
// commands.
func equivalentHint(typed []string, known int) string {
	for n := min(len(typed), 2); n > known; n-- {
		if hint := equivalents()[strings.Join(typed[:n], " ")]; hint != "" {
			return hint
		}
	}
	return ""
}

// destructive reports whether c stops or deletes something. Such commands are never suggested for a typo.
func destructive(c *ucli.Command) bool {
	return slices.Contains([]string{
		"rm", "reset", "leave", "recover", "restore", "demote", "stop", "restart", "rollback", "maintenance",
		"move", "takeover", "unblock", "import", "reboot", "shutdown", "prune", "repair", "storage", "replace",
	}, c.Name)
}
