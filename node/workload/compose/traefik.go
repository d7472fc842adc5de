package compose

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// program returns the last part of an image's repository, such as traefik.
func program(image string) string {
	name, _, _ := strings.Cut(strings.ReplaceAll(path.Base(image), "@", ":"), ":")
	return name
}

// socketNote describes what a container sees through the Docker socket, and what replaces the well-known tools.
func socketNote(image string) (message, hint string) {
	return "the Docker socket is replaced by Podman's: " +
			"it shows only the containers on this service's node, and piccolo may undo changes to them",
		map[string]string{
			"traefik":      "x-piccolo: {host: NAME} routes to a service on any node",
			"nginx-proxy":  "x-piccolo: {host: NAME} routes to a service on any node",
			"watchtower":   `remove this service, and add the rule {at: "0 4 * * *", do: update} to x-piccolo.rules of the others`,
			"dozzle":       "`piccolo logs` and the console show all nodes",
			"portainer-ce": "the console shows all nodes",
		}[program(image)]
}

// traefikLabels holds Traefik's labels in lowercase, without the prefix "traefik.".
type traefikLabels map[string]string

func traefikLabelsOf(services ...workload.Service) traefikLabels {
	out := traefikLabels{}
	for _, s := range services {
		for key, value := range s.Spec.Labels {
			if rest, ok := strings.CutPrefix(strings.ToLower(key), "traefik."); ok {
				out[rest] = value
			}
		}
	}
	return out
}

// keys returns the sorted keys that match a pattern with *.
func (l traefikLabels) keys(pattern string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l)), func(key string) bool {
		matches, _ := path.Match(pattern, key)
		return !matches
	})
}

// values returns the distinct values of those keys.
func (l traefikLabels) values(pattern string) (out []string) {
	for _, key := range l.keys(pattern) {
		out = append(out, l[key])
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// traefikRoutes warns about each service whose labels Traefik may not see. The labels are not applied, because
// Traefik's own configuration may add a login to them.
func (p *project) traefikRoutes() {
	for _, s := range p.app.Services {
		labels := traefikLabelsOf(s)
		enable := strings.ToLower(labels["enable"])
		routed := enable == "true" || enable != "false" && len(labels.keys("*.routers.*")) > 0
		findsService := func(proxy workload.Service) bool { return discovers(proxy, s) }
		if !routed || s.Web != nil || slices.ContainsFunc(p.app.Services, findsService) {
			continue
		}
		hint := "publish the service's port with ports instead"
		if len(labels.keys("http.*")) > 0 || len(labels.keys("*.routers.*")) == 0 {
			hint = labels.replacement(s, p.app)
		}
		p.warnAt("Traefik may not find this service: "+
			"it reads only the labels of containers on its own node, and has no Swarm API", hint,
			"services", p.written(s.Name), "labels")
	}
}

// discovers reports whether proxy is a Traefik that always finds s on its node.
func discovers(proxy, s workload.Service) bool {
	settings := strings.ToLower(fmt.Sprint(proxy.Spec.Command, proxy.Spec.Env))
	if program(proxy.Spec.Image) != "traefik" || !proxy.Spec.HasPodman() || strings.Contains(settings, "swarm") {
		return false
	}
	if a, b := proxy.Placement.Node, s.Placement.Node; a != "" && b != "" {
		return a == b
	}
	single := s.Mode == workload.ModeReplicated && s.Replicas <= 1 && s.Autoscale == nil
	return proxy.Name == s.Name || single && slices.Contains(proxy.Placement.Beside, s.Name)
}

// replacement returns a hint with the x-piccolo line for a service's labels, and with what that line lacks. Any service
// of the app may define a middleware.
func (l traefikLabels) replacement(s workload.Service, of workload.App) string {
	app := traefikLabelsOf(of.Services...)
	simple := regexp.MustCompile("^Host\\([`\"]([\\w.-]+)[`\"]\\)(?: *&& *PathPrefix\\([`\"]([\\w./~-]+)[`\"]\\))?")
	var host, prefix, secret, loginNote string
	var lost []string
	for _, rule := range l.values("http.routers.*.rule") {
		m := simple.FindStringSubmatch(rule)
		if m == nil || host != "" || m[0] != rule {
			lost = append(lost, "the rule "+rule)
		}
		if m != nil && host == "" {
			host = m[1]
			prefix = strings.TrimSuffix(m[2], "/")
		}
	}
	line := "host: " + cmp.Or(host, "NAME")
	if prefix != "" {
		line += ", path: " + prefix
	}
	if ports := l.values("http.services.*.server.port"); len(ports) == 1 {
		line += ", port: " + ports[0]
	} else if len(ports) > 1 || len(s.Spec.Ports)+len(s.Spec.Expose) != 1 {
		line += ", port: PORT"
	}
	if schemes := l.values("http.services.*.server.scheme"); slices.Contains(schemes, "h2c") {
		line += ", protocol: h2c"
	} else if slices.Contains(schemes, "https") {
		line += ", protocol: https"
	}
	split := func(lists []string) []string {
		return strings.Fields(strings.ReplaceAll(strings.Join(lists, ","), ",", " "))
	}
	limited := false
	hasLogin := false
	for _, name := range slices.Compact(slices.Sorted(slices.Values(split(l.values("http.routers.*.middlewares"))))) {
		middleware := "http.middlewares." + strings.TrimSuffix(strings.ToLower(name), "@docker")
		switch ranges := split(app.values(middleware + ".ip*list.sourcerange")); {
		case len(ranges) > 0 && !limited && len(app.keys(middleware+".*")) == 1:
			line += `, allow_from: ["` + strings.Join(ranges, `", "`) + `"]`
			limited = true
		case len(app.keys(middleware+".basicauth.*")) > 0 && !hasLogin:
			secret = s.Name + "-users"
			line += ", basic_auth: " + secret
			hasLogin = true
		case app[middleware+".forwardauth.address"] != "" && !hasLogin:
			var value string
			value, loginNote = forwardAuthFor(app[middleware+".forwardauth.address"],
				split(app.values(middleware+".forwardauth.authresponseheaders")), of)
			line += ", forward_auth: " + value
			lost = append(lost, app.keys(middleware+".forwardauth.authresponseheadersregex")...)
			hasLogin = true
		case len(app.keys(middleware+".redirectscheme.*")) == 0:
			lost = append(lost, "the middleware "+name)
		}
	}
	hint := "free ports 80 and 443 and write x-piccolo: {" + line + "}" + loginNote
	if secret != "" {
		hint += ", with USER:PASSWORD lines in the secret " + secret
	}
	lost = slices.Concat(lost, l.keys("http.routers.*.tls.options"), l.keys("??p.routers.*.entrypoints"))
	if len(lost) > 0 {
		hint += "; this does not replace " + strings.Join(lost, " or ") + ", which may restrict access"
	}
	return hint
}

// forwardAuthFor returns the value of forward_auth for a ForwardAuth middleware, and a note about its placeholders.
func forwardAuthFor(address string, headers []string, app workload.App) (value, note string) {
	u, err := url.Parse(address)
	if err != nil {
		u = &url.URL{Scheme: "http"}
	}
	// Traefik may have known the service by its container's name or an alias.
	answers := func(s workload.Service) bool {
		hasAlias := func(use workload.NetworkUse) bool { return slices.Contains(use.Aliases, u.Hostname()) }
		return s.Name == clusterName(u.Hostname()) || slices.ContainsFunc(s.Spec.Networks, hasAlias)
	}
	host := "SERVICE.APP"
	note = ", where SERVICE.APP is the login service " + u.Hostname() + " in this cluster"
	if at := slices.IndexFunc(app.Services, answers); at >= 0 {
		host = app.Services[at].Name
		note = ""
	}
	value = fmt.Sprintf("%q", withHost(*u, host))
	if len(headers) > 0 {
		value = "{address: " + value + ", headers: [" + strings.Join(headers, ", ") + "]}"
	}
	return value, note
}
