package kube

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// hasLabels reports whether labels contains all of want.
func hasLabels(want, labels field) bool {
	want.use()
	differs := func(key string) bool { return !labels.get(key).set() || labels.text(key) != want.text(key) }
	return !slices.ContainsFunc(want.keys(), differs)
}

// selects evaluates a label selector.
func selects(selector, labels field) bool {
	selector.use()
	for _, e := range selector.get("matchExpressions").list() {
		label := labels.get(e.text("key"))
		in := label.set() && slices.Contains(e.get("values").texts(), label.text())
		byOperator := map[string]bool{"In": in, "NotIn": !in, "Exists": label.set(), "DoesNotExist": !label.set()}
		holds, known := byOperator[e.text("operator")]
		if !known {
			e.fail("has an unknown operator")
		}
		if !holds {
			return false
		}
	}
	return hasLabels(selector.get("matchLabels"), labels)
}

// backend returns the workload that a Service selects, or nil.
func (c *converter) backend(service *object) (found *pod) {
	selector := service.get("spec", "selector")
	for _, p := range c.pods {
		if p.isJob() || len(selector.keys()) == 0 || !hasLabels(selector, p.labels) {
			continue
		}
		if found != nil {
			selector.fail("selects both %s and %s, but a name can refer to only one service", found.id(), p.id())
		}
		found = p
	}
	return found
}

// target returns the container port for a port of a Service.
func (p *pod) target(port field) int {
	name := cmp.Or(port.text("targetPort"), port.text("port"))
	if p.port(name) == 0 {
		port.fail("%s has no port %q", p.id(), name)
	}
	return p.port(name)
}

func (c *converter) service(o *object) {
	spec := o.get("spec")
	p := c.backend(o)
	switch {
	case p == nil:
		o.note("is not converted: it selects no workload in the input")
		return
	case p.spec.flag("hostNetwork"):
		o.note("is not converted: %s uses the host's network, so clients must use the node's address", p.id())
		return
	case cmp.Or(c.owners[o.name], p) != p:
		o.fail("selects %s, but its name already refers to %s; rename that workload", p.id(), c.owners[o.name].id())
	}
	names := []string{o.name}
	if p.kind == "StatefulSet" && p.text("spec", "serviceName") == o.name {
		names = append(names, p.name+"-0."+o.name)
	}
	for _, name := range names {
		full := name + "." + c.Namespace
		for _, alias := range []string{name, full, full + ".svc", full + ".svc.cluster.local"} {
			if alias != p.name && alias != p.name+"."+c.Name {
				p.main.add("networks.default.aliases", alias)
			}
		}
	}
	spec.implied("clusterIP", "None")
	spec.implied("sessionAffinity", "None")
	kind := spec.text("type")
	if len(spec.get("loadBalancerSourceRanges").list()) > 0 || spec.get("loadBalancerClass").set() ||
		o.get("metadata", "annotations", "service.beta.kubernetes.io/load-balancer-source-ranges").set() {
		spec.get("type").note(
			"the ports are not published, because their source ranges or load balancer class cannot be applied")
		kind = "ClusterIP"
	}
	for _, port := range spec.get("ports").list() {
		port.ignore("name", "protocol")
		outer := port.number("port", 0)
		inner := p.target(port)
		if outer != inner {
			port.get("port").note("other services must connect to %s:%d instead of port %d", o.name, inner, outer)
		}
		if kind == "NodePort" {
			if outer = port.number("nodePort", 0); outer == 0 {
				port.get("nodePort").note("is not set, so the port is not published; choose one")
				continue
			}
		}
		if kind == "NodePort" || kind == "LoadBalancer" {
			p.main.add("ports", fmt.Sprintf("%d:%d/%s", outer, inner, protocol(port)))
		}
	}
}

// networkPolicy converts egress rules for addresses. It refuses the other rules, so that no restriction is lost
// unnoticed.
func (c *converter) networkPolicy(o *object) {
	const consent = "skip the policy to convert without it"
	spec := o.get("spec")
	pods := slices.DeleteFunc(slices.Clone(c.pods), func(p *pod) bool {
		return !selects(spec.get("podSelector"), p.labels)
	})
	if len(pods) == 0 {
		o.note("is not converted: it selects no workload in the input")
		return
	}
	if !slices.Equal(spec.get("policyTypes").texts(), []string{"Egress"}) {
		o.fail("ingress rules are not supported: " +
			"the services of an app reach each other, and published ports are open; " + consent)
		return
	}
	var allowed []any
	for _, rule := range spec.get("egress").list() {
		var addresses, ports []string
		for _, to := range rule.get("to").list() {
			addresses = append(addresses, to.text("ipBlock", "cidr"))
			if !to.get("ipBlock").set() || to.get("ipBlock", "except").set() {
				to.fail("only an ipBlock without exceptions is supported; " + consent)
			}
		}
		for _, port := range rule.get("ports").list() {
			ports = append(ports, ":"+port.text("port"))
		}
		if addresses == nil {
			addresses = []string{"0.0.0.0/0"}
		}
		if ports == nil {
			ports = []string{""}
		}
		for _, address := range addresses {
			for _, port := range ports {
				allowed = append(allowed, strings.TrimSuffix(address+port, ":"))
			}
		}
	}
	spec.get("policyTypes").note("DNS and the app's own services stay reachable")
	for _, p := range pods {
		for _, s := range p.services {
			x, key := s.in("x-piccolo.egress")
			earlier, _ := x[key].([]any)
			x[key] = append(earlier, allowed...)
		}
	}
}
