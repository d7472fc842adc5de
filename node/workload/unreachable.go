package workload

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
)

// besideByGuess reports whether s prefers the node of o only because it is on the host network, where it could use any
// published port. Nothing shows that it does: it neither depends on o, nor names one of those ports.
func besideByGuess(s, o Service) bool {
	depends := slices.ContainsFunc(s.DependsOn, func(d Dependency) bool { return d.Service == o.Name })
	if s.Spec.NetworkMode != "host" || len(o.Spec.Ports) == 0 || depends {
		return false
	}
	texts := slices.Concat(slices.Collect(maps.Values(s.Spec.Env)), s.Spec.Entrypoint, s.Spec.Command)
	words := strings.FieldsFunc(strings.Join(texts, " "), func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '.'
	})
	return !slices.ContainsFunc(o.Spec.Ports, func(p PublishedPort) bool {
		return slices.Contains(words, fmt.Sprint(p.HostPort))
	})
}

// whyUnreachable returns the cause and the remedy for two services that cannot reach each other from different nodes.
func whyUnreachable(s, o Service) string {
	if s.Spec.NetworkMode == "host" || o.Spec.NetworkMode == "host" {
		return "they connect through the host network, so pin both to the same node"
	}
	return "their network is limited to one node until piccolo is upgraded on all nodes " +
		"and the app is redeployed without a custom subnet"
}
