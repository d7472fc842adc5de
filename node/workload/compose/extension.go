package compose

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/topology"
)

// extension is the key for Piccolo-specific settings.
const extension = "x-piccolo"

// extension converts the service's x-piccolo settings.
func (s *service) extension() {
	if x, _ := s.compose.Extensions[extension].(map[string]any); x["logs"] != nil { // app-wide default
		s.out.Logs, _ = logTarget(x["logs"]) // appExtension reports the error
	}
	value := s.in.Extensions[extension]
	keys, ok := value.(map[string]any)
	if !ok && value != nil {
		s.fail("must be a mapping",
			"valid keys are exclusive, move_after, offline, pin, beside, site, devices, metrics, logs, host, rules, "+
				"copies and backup", extension)
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		s.setting(key, keys)
	}
}

// setting converts one key of the service's x-piccolo and reports whether it is valid.
func (s *service) setting(key string, keys map[string]any) bool {
	value := keys[key]
	text, _ := value.(string)
	switch key {
	case "exclusive":
		on, ok := boolean(value)
		s.out.Exclusive = on
		return s.must(ok, "must be true or false", key)
	case "move_after":
		d, err := time.ParseDuration(text)
		s.out.MoveAfter = topology.Duration(d)
		return s.must(err == nil && d >= 0, "must be a duration such as 2s", key)
	case "offline":
		after, ok := offline(value)
		s.out.Spec.StopAfter = topology.Duration(after)
		return s.must(ok, "must be keep or {stop_after: 10m}", key)
	case "pin":
		s.out.Placement.Node = text
		return s.must(text != "", "must be a node name or ID", key)
	case "beside":
		list, ok := value.([]any)
		for _, name := range list {
			s.out.Placement.Beside = append(s.out.Placement.Beside, s.names[fmt.Sprint(name)])
		}
		return s.must(ok && !slices.Contains(s.out.Placement.Beside, ""), "must be a list of the app's services", key)
	case "site":
		atSite := workload.Constraint{Key: workload.SiteConstraint, Value: text}
		s.out.Placement.Constraints = append(s.out.Placement.Constraints, atSite)
		valid := text != "" && topology.ValidateLabel(topology.SiteLabel, text) == nil
		return s.must(valid, "must be a site name (letters, digits, '.', '_' and '-')", key)
	case "devices":
		s.out.Placement.DevicesAlone = len(s.out.Spec.Devices) > 0
		return s.must(text == "exclusive", `must be "exclusive"`, key) &&
			s.must(len(s.out.Spec.Devices) > 0, "the service has no devices", key)
	case "metrics":
		endpoint, err := metrics.ParseMetricsEndpoint(fmt.Sprint(value))
		if err == nil {
			s.out.Metrics = &endpoint
		}
		return s.must(err == nil, fmt.Sprint(err), key)
	case "logs":
		var err error
		s.out.Logs, err = logTarget(value)
		return s.must(err == nil, fmt.Sprint(err), key)
	case "rules":
		s.rules(value)
		return true
	case "autoscale":
		s.autoscale(value)
		return true
	case "probes":
		return s.probes(value)
	case "secret_env":
		return s.secretEnv(value)
	case "project_files":
		return s.uploadedFiles(value)
	case "priority":
		return s.priority(text)
	case "egress":
		err := assign(&s.out.Spec.Egress, value)
		return s.must(err == nil, `must be a list, such as ["192.168.1.20:502", "internet:443"]`, key)
	case "disposable":
		err := assign(&s.out.Disposable, value)
		for i, target := range s.out.Disposable {
			s.out.Disposable[i] = path.Clean(target)
		}
		relative := func(target string) bool { return !path.IsAbs(target) }
		valid := err == nil && !slices.ContainsFunc(s.out.Disposable, relative)
		return s.must(valid, "must be a list of paths in the container, such as [/var/cache]", key)
	case "copies", "max_loss", "size", "history", "backup":
		err := protect(&workload.Protection{}, key, value)
		return s.must(err == nil, fmt.Sprint(err), key)
	case "host", "path", "port", "certificate", "protocol", "trusted_proxies", "allow_from", "basic_auth",
		"forward_auth":
		return s.webSetting(key, keys)
	}
	return s.must(false,
		"unknown key: use exclusive, move_after, offline, pin, beside, site, devices, metrics, logs, host, path, "+
			"port, certificate, protocol, trusted_proxies, allow_from, basic_auth, forward_auth, rules, autoscale, "+
			"priority, egress, probes, secret_env, disposable, copies, max_loss, size, history or backup", key)
}

// webSetting is like setting, for the keys that describe a website.
func (s *service) webSetting(key string, keys map[string]any) bool {
	value := keys[key]
	text, _ := value.(string)
	switch key {
	case "host":
		if s.out.Web = s.web(text, keys["port"]); s.out.Web == nil {
			return false
		}
		s.out.Web.Secret, _ = keys["certificate"].(string)
		s.out.Web.H2C = keys["protocol"] == "h2c"
		s.out.Web.TLS = keys["protocol"] == "https"
		return s.trustedProxies(keys["trusted_proxies"]) && s.access(keys)
	case "path":
		text = strings.TrimSuffix(fmt.Sprint(value), "/")
		if s.out.Web != nil { // keys are sorted, so host came first
			s.out.Web.Path = text
		}
		err := workload.ValidateWebPath(text)
		return s.must(err == nil, fmt.Sprint(err), key) && s.must(keys["host"] != nil, "requires x-piccolo.host", key)
	case "certificate":
		return s.must(text != "", "must be the name of a secret that contains a certificate and its key", key) &&
			s.must(keys["host"] != nil, "requires x-piccolo.host", key)
	case "protocol":
		known := text == "http" || text == "https" || text == "h2c"
		return s.must(known, "must be http, https, or h2c for a service that supports only HTTP/2", key) &&
			s.must(keys["host"] != nil, "requires x-piccolo.host", key)
	}
	return s.must(keys["host"] != nil, "requires x-piccolo.host", key)
}

// access converts allow_from, basic_auth and forward_auth. An empty value is an error, so that an unset variable cannot
// open a website.
func (s *service) access(keys map[string]any) bool {
	from, limited := keys["allow_from"]
	secret, guarded := keys["basic_auth"]
	login, forwards := keys["forward_auth"]
	if !limited && !guarded && !forwards {
		return true
	}
	a := workload.WebAccess{Port: s.out.Web.Port, AllowFrom: commaList(from)}
	a.BasicAuth, _ = secret.(string)
	if o, defined := s.compose.Secrets[a.BasicAuth]; defined {
		var ok bool
		if a.BasicAuth, ok = s.object(workload.KindSecret, a.BasicAuth, types.FileObjectConfig(o)); !ok {
			return false
		}
	}
	_, err := a.Networks()
	if !s.must(err == nil, fmt.Sprint(err), "allow_from") {
		return false
	}
	hasNetworks := !limited || a.AllowFrom != ""
	if !s.must(hasNetworks, "must list addresses or networks, such as [192.168.1.0/24]", "allow_from") {
		return false
	}
	validSecret := !guarded || workload.ValidateFileName(a.BasicAuth) == nil
	if !s.must(validSecret, "must be the name of a secret with USER:PASSWORD lines", "basic_auth") {
		return false
	}
	if forwards {
		var ok bool
		a.ForwardAuth, ok = s.forwardAuth(login)
		if !ok || !s.must(!guarded, "cannot be combined with basic_auth", "forward_auth") {
			return false
		}
	}
	isWebPort := func(p workload.PublishedPort) bool { return p.ContainerPort == a.Port }
	if slices.ContainsFunc(s.out.Spec.Ports, isWebPort) || s.out.Spec.NetworkMode == "host" {
		s.warnAlways(
			fmt.Sprintf("port %d is also reachable directly, where the website's restrictions do not apply", a.Port),
			"do not publish it",
			extension, "host")
	}
	s.out.Web.Port = 0
	s.out.Web.Access = a
	return true
}

// commaList returns a value or a list of values, such as addresses, separated by commas and without spaces.
func commaList(value any) string {
	list, ok := value.([]any)
	if !ok && value != nil {
		list = []any{value}
	}
	var texts []string
	for _, item := range list {
		texts = append(texts, fmt.Sprint(item))
	}
	return strings.ReplaceAll(strings.Join(texts, ","), " ", "")
}

// trustedProxies converts trusted_proxies.
func (s *service) trustedProxies(value any) bool {
	web := *s.out.Web
	web.TrustedProxies = commaList(value)
	_, err := web.Proxies()
	if err == nil {
		*s.out.Web = web
	}
	return s.must(err == nil, fmt.Sprint(err), "trusted_proxies")
}

// web returns the service's Web for host, or nil on error. The port defaults to the service's only TCP port.
func (s *service) web(host string, port any) *workload.Web {
	out := &workload.Web{Host: workload.CleanHost(host)}
	if err := workload.ValidateHost(out.Host); err != nil {
		s.fail(err.Error(), "", extension, "host")
		return nil
	}
	if port != nil {
		n, err := strconv.Atoi(fmt.Sprint(port))
		out.Port = n
		if !s.must(err == nil && n > 0 && n < 1<<16, "must be a container port between 1 and 65535", "port") {
			return nil
		}
		return out
	}
	var named []string
	for _, p := range s.out.Spec.Ports {
		named = append(named, fmt.Sprintf("%d/%s", p.ContainerPort, p.Protocol))
	}
	for _, p := range s.out.Spec.Expose {
		if !strings.Contains(p, "/") {
			p += "/tcp"
		}
		named = append(named, p)
	}
	for _, p := range named {
		number, protocol, _ := strings.Cut(p, "/")
		n, err := strconv.Atoi(number)
		if protocol != "tcp" || n == out.Port {
			continue
		}
		if err != nil || out.Port > 0 {
			s.fail("the service has several ports",
				"set the HTTP port next to host, such as port: 8080",
				extension, "host")
			return nil
		}
		out.Port = n
	}
	if out.Port == 0 {
		s.fail("the service declares no TCP port",
			"set the HTTP port next to host, such as port: 8080",
			extension, "host")
		return nil
	}
	return out
}

func (s *service) must(ok bool, message, key string) bool {
	if !ok {
		s.fail(message, "", extension, key)
	}
	return ok
}

// boolean parses a boolean. It also accepts the strings "true" and "false", which variable substitution produces.
func boolean(value any) (on, ok bool) {
	switch v := value.(type) {
	case bool:
		return v, true
	case string:
		return v == "true", v == "true" || v == "false"
	}
	return false, false
}

// offline parses how long a service keeps running without a master; 0 means forever.
func offline(value any) (time.Duration, bool) {
	text, _ := value.(string)
	if text == "keep" {
		return 0, true
	}
	if m, ok := value.(map[string]any); ok && len(m) == 1 {
		text, _ = m["stop_after"].(string)
	} else if text, ok = strings.CutPrefix(text, "stop_after:"); !ok {
		return 0, false
	}
	d, err := time.ParseDuration(strings.TrimSpace(text))
	return d, err == nil && d > 0
}

// logTarget parses {to: loki, url: …}, or a single word as the value of to. It returns the zero value on error.
func logTarget(value any) (topology.LogTarget, error) {
	keys, ok := value.(map[string]any)
	if !ok {
		keys = map[string]any{"to": value}
	}
	var t topology.LogTarget
	fields := map[string]*string{"to": &t.To, "url": &t.URL, "secret": &t.Secret, "ca": &t.CA}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if fields[key] == nil {
			return topology.LogTarget{}, fmt.Errorf("unknown key %q: use to, url, secret or ca", topology.Shorten(key))
		}
		*fields[key], _ = keys[key].(string)
	}
	if t.To == "" {
		return topology.LogTarget{}, errors.New(`missing key "to": use loki, syslog, file or none`)
	}
	if err := t.Validate(); err != nil {
		return topology.LogTarget{}, err
	}
	return t, nil
}

// appExtension converts the top-level x-piccolo.
func (p *project) appExtension() {
	const valid = "the top level accepts logs, timezone, mqtt and signals"
	value, set := p.compose.Extensions[extension]
	keys, ok := value.(map[string]any)
	if set && !ok {
		p.fail("must be a mapping", valid, extension)
	}
	for key, value := range keys {
		var err error
		switch key {
		case "logs":
			_, err = logTarget(value)
		case "timezone":
			err = assign(&p.app.Timezone, value)
		case "mqtt":
			p.broker(value)
		case "signals":
			p.signals(value)
		case "paths":
			p.pathExtensions(value)
		case "stay_local":
			if p.app.StaysLocal, ok = boolean(value); !ok {
				err = errors.New("must be true or false")
			}
		default:
			p.fail("is unknown, or must be set on a service or volume", valid, extension, key)
		}
		if err != nil {
			p.fail(err.Error(), "", extension, key)
		}
	}
}

// volumeExtension validates a volume's x-piccolo.
func (p *project) volumeExtension(name string) {
	value := p.compose.Volumes[name].Extensions[extension]
	keys, ok := value.(map[string]any)
	if !ok && value != nil {
		p.fail("must be a mapping", "write x-piccolo: {copies: 1}, for example", "volumes", name, extension)
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if slices.Contains(protectionKeys, key) {
			if err := protect(&workload.Protection{}, key, keys[key]); err != nil {
				p.fail(err.Error(), "", "volumes", name, extension, key)
			}
		} else if key != "floating" {
			p.fail("unknown key: use copies, max_loss, size, history, backup or floating",
				"", "volumes", name, extension, key)
		} else if _, ok := boolean(keys[key]); !ok {
			p.fail("must be true or false", "", "volumes", name, extension, key)
		}
	}
}

// floating reports whether a volume's x-piccolo marks it as floating.
func (p *project) floating(volume string) bool {
	x, _ := p.compose.Volumes[volume].Extensions[extension].(map[string]any)
	on, _ := boolean(x["floating"])
	return on
}
