package kube

import (
	"cmp"
	"slices"
	"strings"
)

const (
	nginxPrefix        = "nginx.ingress.kubernetes.io/"
	traefikMiddlewares = "traefik.ingress.kubernetes.io/router.middlewares"
)

// access holds the restrictions of a route that a website can enforce.
type access struct {
	ranges []string
	// secret names the Secret whose key holds the users.
	secret field
	key    string
}

func (a access) equal(b access) bool {
	return slices.Equal(a.ranges, b.ranges) && a.key == b.key && (a.key == "" || a.secret.text() == b.secret.text())
}

func commaList(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

// ingressAccess returns the restrictions of an Ingress, and the annotations that they replace completely.
func (c *converter) ingressAccess(o *object) (a access, converted []string) {
	annotations := o.get("metadata", "annotations")
	for _, key := range []string{nginxPrefix + "allowlist-source-range", nginxPrefix + "whitelist-source-range"} {
		if ranges := commaList(annotations.text(key)); len(ranges) > 0 && a.ranges == nil {
			a.ranges = ranges
			converted = append(converted, key)
		}
	}
	secret := annotations.get(nginxPrefix + "auth-secret")
	name := strings.TrimPrefix(secret.text(), c.Namespace+"/")
	if annotations.text(nginxPrefix+"auth-type") == "basic" && name != "" && !strings.Contains(name, "/") &&
		cmp.Or(annotations.text(nginxPrefix+"auth-secret-type"), "auth-file") == "auth-file" {
		secret.value = name
		a.secret = secret
		a.key = "auth"
		converted = append(converted,
			nginxPrefix+"auth-type",
			nginxPrefix+"auth-secret",
			nginxPrefix+"auth-secret-type",
			nginxPrefix+"auth-realm",
		)
	}
	for _, ref := range commaList(annotations.text(traefikMiddlewares)) {
		name, local := strings.CutPrefix(ref, c.Namespace+"-")
		name, isObject := strings.CutSuffix(name, "@kubernetescrd")
		if !local || !isObject || !c.middleware(&a, name) {
			return a, converted
		}
	}
	return a, append(converted, traefikMiddlewares)
}

// middleware adds one of Traefik's Middlewares to a, and reports whether nothing of it is lost.
func (c *converter) middleware(a *access, name string) bool {
	o := c.byID["Middleware/"+name]
	if o == nil || len(o.get("spec").keys()) != 1 {
		return false
	}
	kind := o.get("spec").keys()[0]
	switch settings := o.get("spec", kind); {
	case (kind == "ipAllowList" || kind == "ipWhiteList") && a.ranges == nil:
		if a.ranges = settings.get("sourceRange").texts(); a.ranges == nil {
			return false
		}
	case kind == "basicAuth" && a.key == "":
		keys, _ := c.secretKeys(settings.text("secret"))
		if len(keys) != 1 { // Traefik reads the only key, whatever its name
			return false
		}
		settings.ignore("realm", "removeHeader")
		a.secret = settings.get("secret")
		a.key = keys[0]
	default:
		return false
	}
	o.handled = true
	return unusedGuard(o.get("spec")) == ""
}

// restrict adds a route's restrictions to its website.
func (c *converter) restrict(r route) {
	r.pod.main.put("x-piccolo.allow_from", r.access.ranges)
	if a := r.access; a.key != "" {
		r.pod.main.put("x-piccolo.basic_auth", c.secret(a.secret, a.key))
		a.secret.note("its hashes must be bcrypt, as from `htpasswd -B`; deploy refuses others")
	}
}
