package kube

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// route sends a host's path, and everything below it, to a port of a Service.
type route struct {
	at            field
	host, path    string
	service, port field
	certificate   field
	access        access
	// guard names a setting that is not converted and may restrict access, or is empty.
	guard string

	pod    *pod
	target int
}

// covers reports whether r may match requests for host.
func (r route) covers(host string) bool {
	suffix, wildcard := strings.CutPrefix(r.host, "*")
	return r.host == "" || strings.EqualFold(r.host, host) || wildcard && strings.HasSuffix(host, suffix)
}

// routes publishes a host only if all of its routes are converted. Otherwise the route for / would also serve a path
// that had a password, or that went to an authenticating proxy.
func (c *converter) routes() {
	readers := map[string]func(*object) []route{
		"Ingress":      c.ingressRoutes,
		"HTTPRoute":    gatewayRoutes,
		"IngressRoute": c.traefikRoutes,
	}
	var all []route
	policy := ""
	for _, o := range c.all { // a route that is skipped, or in another namespace, still guards its path
		if read := readers[o.kind]; read != nil {
			o.handled = true
			all = append(all, read(o)...)
		} else if slices.Contains([]string{"SecurityPolicy", "AuthorizationPolicy", "AuthPolicy"}, o.kind) {
			policy = o.id()
		}
	}
	lean.SortStableFunc(all, func(a, b route) int { return cmp.Compare(len(a.path), len(b.path)) })
	var kept, lost []route
	for _, r := range all {
		r.guard = cmp.Or(r.guard, policy)
		if c.byID[r.at.of.id()] != r.at.of {
			lost = append(lost, r)
			continue
		}
		why := c.resolve(&r)
		if i := slices.IndexFunc(kept, func(k route) bool { return k.pod == r.pod }); why == "" && i >= 0 {
			k := kept[i]
			alone := !slices.ContainsFunc(kept, func(o route) bool { return o.host == r.host && o.pod != r.pod })
			sameExceptPath := k.host == r.host && k.target == r.target && k.access.equal(r.access)
			coversPath := k.path == r.path || (alone && strings.HasPrefix(r.path, k.path+"/"))
			if sameExceptPath && coversPath {
				continue
			}
			why = "a service can have only one route, and " + r.pod.name + " has " + k.host + k.path
		}
		if why == "" {
			kept = append(kept, r)
		} else {
			r.at.note("%s is not published: %s", cmp.Or(r.host+r.path, "the route"), why)
			lost = append(lost, r)
		}
	}
	for _, r := range kept {
		if i := slices.IndexFunc(lost, func(l route) bool {
			return l.host == r.host || (l.guard != "" || !l.access.equal(access{})) && l.covers(r.host)
		}); i >= 0 {
			r.at.note("%s is not published: it could receive the requests of a route in %s that is not converted",
				r.host+r.path, lost[i].at.of.id())
		} else {
			c.publish(r)
		}
	}
}

// resolve finds the container port of a route, or returns why the route cannot be published.
func (c *converter) resolve(r *route) string {
	switch {
	case r.guard != "":
		return r.guard + " is not converted, and may restrict access or change requests"
	case r.host == "" || strings.Contains(r.host, "*"):
		return "a website needs one host name"
	}
	service := c.find("Service", r.service, false)
	if service == nil {
		return "its Service is missing"
	}
	if r.pod = c.backend(service); r.pod == nil || r.pod.spec.flag("hostNetwork") {
		return "its Service is not converted"
	}
	for _, port := range service.get("spec", "ports").list() {
		if name := r.port.text(); name == port.text("port") || name == port.text("name") {
			r.target = r.pod.target(port)
			return ""
		}
	}
	r.port.fail("%s has no port %q", service.id(), r.port.text())
	return "its port is missing"
}

func (c *converter) publish(r route) {
	r.pod.main.put("x-piccolo.host", r.host)
	r.pod.main.put("x-piccolo.path", r.path)
	r.pod.main.put("x-piccolo.port", r.target)
	c.restrict(r)
	if !r.certificate.set() {
		return
	}
	if keys, _ := c.secretKeys(r.certificate.text()); len(keys) > 0 {
		r.pod.main.put("x-piccolo.certificate", c.secret(r.certificate, "tls.crt", "tls.key"))
	} else { // a copy of a certificate from cert-manager would expire
		r.certificate.note("is not in the input, so Piccolo issues the certificate; " +
			"set acme_directory for a publicly trusted one, and acme_dns if the issuer used DNS-01")
	}
}

var harmless = lean.Regexp(`^(.*\bcert-manager\.io|external-dns\.alpha\.kubernetes\.io|kubectl\.kubernetes\.io|meta\.helm\.sh|` +
	`argocd\.argoproj\.io|.*\.fluxcd\.io|gethomepage\.dev)/|/(ingress\.class|tls-acme|(force-)?ssl-redirect|` +
	`proxy-(body-size|buffering|\w+-timeout)|router\.(entrypoints|tls|tls\.certresolver))$`)

// annotationGuard returns the first annotation that is neither converted nor known to leave access unrestricted, or "".
func annotationGuard(o *object, converted ...string) string {
	annotations := o.get("metadata", "annotations")
	for _, key := range annotations.keys() {
		if !harmless.MatchString(key) && !slices.Contains(converted, key) {
			return "the annotation " + key
		}
		if strings.HasSuffix(key, "entrypoints") && !public(strings.Split(annotations.text(key), ",")) {
			return "the annotation " + key
		}
	}
	return ""
}

// public reports whether all names are the usual ones for an ingress class or entry point that anyone may reach.
func public(names []string) bool {
	publicNames := []string{"", "traefik", "nginx", "haproxy", "public", "web", "websecure", "http", "https"}
	return !slices.ContainsFunc(names, func(name string) bool {
		return !slices.Contains(publicNames, strings.TrimSpace(name))
	})
}

// unusedGuard returns the path of the first unused field below f, or "".
func unusedGuard(f field) string {
	if unused, _ := f.unused(); len(unused) > 0 {
		return unused[0].path
	}
	return ""
}

func (c *converter) ingressRoutes(o *object) (out []route) {
	access, converted := c.ingressAccess(o)
	spec := o.get("spec")
	guard := annotationGuard(o, converted...)
	class := cmp.Or(spec.text("ingressClassName"), o.text("metadata", "annotations", "kubernetes.io/ingress.class"))
	if !public([]string{class}) {
		guard = "the ingress class " + class
	}
	for _, rule := range spec.get("rules").list() {
		for _, p := range rule.get("http", "paths").list() {
			to := p.get("backend", "service")
			r := route{
				at:      p,
				host:    rule.text("host"),
				path:    strings.TrimSuffix(p.text("path"), "/"),
				service: to.get("name"),
				port:    to.get("port", "number"),
			}
			if !to.set() { // before Kubernetes 1.19
				r.service = p.get("backend", "serviceName")
				r.port = p.get("backend", "servicePort")
			} else if !r.port.set() {
				r.port = to.get("port", "name")
			}
			for _, tls := range spec.get("tls").list() {
				if slices.Contains(tls.get("hosts").texts(), r.host) {
					r.certificate = tls.get("secretName")
				}
			}
			r.service.use()
			r.port.use()
			p.implied("pathType", "Prefix", "ImplementationSpecific")
			r.access = access
			r.guard = cmp.Or(guard, unusedGuard(p))
			out = append(out, r)
		}
	}
	return out
}

// routeTo returns a route to the first of backends. Whatever else is unused in rule is its guard.
func routeTo(rule, backends field) route {
	to := append(backends.list(), field{of: rule.of, path: backends.path})[0]
	to.ignore("name", "port", "weight")
	to.implied("kind", "Service")
	to.implied("group", "")
	to.implied("namespace", rule.of.namespace)
	return route{
		at:      rule,
		service: to.get("name"),
		port:    to.get("port"),
		guard:   cmp.Or(annotationGuard(rule.of), unusedGuard(rule)),
	}
}

// gatewayGuard names a route's gateway, unless one of its gateways has a name that is usual for a public one.
func gatewayGuard(o *object) (guard string) {
	parents := o.get("spec", "parentRefs")
	parents.use()
	for _, parent := range parents.list() {
		name := parent.text("name")
		listener := parent.text("sectionName")
		short := strings.TrimSuffix(strings.TrimPrefix(name, "envoy-"), "-gateway")
		if (short == "external" || public([]string{short})) && public([]string{listener}) {
			return ""
		}
		guard = "the gateway " + strings.TrimSuffix(name+"/"+listener, "/")
	}
	return guard
}

func gatewayRoutes(o *object) (out []route) {
	hosts := o.get("spec", "hostnames").texts()
	guard := gatewayGuard(o)
	if hosts == nil {
		hosts = []string{""}
	}
	for _, rule := range o.get("spec", "rules").list() {
		if filters := rule.get("filters").list(); len(filters) == 1 {
			redirect := filters[0].get("requestRedirect")
			toHTTPS := redirect.get("scheme").value == "https"
			if toHTTPS && !redirect.get("hostname").set() && !redirect.get("path").set() {
				continue // only redirects to the route for HTTPS
			}
		}
		var paths []string
		for _, match := range rule.get("matches").list() {
			match.get("path").implied("type", "PathPrefix")
			paths = append(paths, strings.TrimSuffix(match.text("path", "value"), "/"))
		}
		if paths == nil {
			paths = []string{""}
		}
		r := routeTo(rule, rule.get("backendRefs"))
		r.guard = cmp.Or(guard, r.guard)
		for _, r.host = range hosts {
			for _, r.path = range paths {
				out = append(out, r)
			}
		}
	}
	return out
}

func (c *converter) traefikRoutes(o *object) (out []route) {
	spec := o.get("spec")
	simple := regexp.MustCompile("^Host\\(`([^`]+)`\\)(?: *&& *PathPrefix\\(`([^`]+)`\\))?( *&&[^|]*)?$")
	for _, rule := range spec.get("routes").list() {
		rule.ignore("kind")
		match := simple.FindStringSubmatch(rule.text("match"))
		var access access
		guard := ""
		for _, m := range rule.get("middlewares").list() {
			m.implied("namespace", c.Namespace)
			if !c.middleware(&access, m.text("name")) {
				guard = "the middleware " + m.text("name")
			}
		}
		r := routeTo(rule, rule.get("services"))
		r.access = access
		r.guard = cmp.Or(guard, r.guard)
		r.certificate = spec.get("tls", "secretName")
		if match != nil {
			r.host = match[1]
			r.path = strings.TrimSuffix(match[2], "/")
		}
		switch {
		case match == nil || match[3] != "":
			r.guard = rule.get("match").path
		case spec.get("tls", "options").set(): // may require client certificates
			r.guard = "spec.tls.options"
		case !public(spec.get("entryPoints").texts()):
			r.guard = "spec.entryPoints"
		}
		out = append(out, r)
	}
	return out
}
