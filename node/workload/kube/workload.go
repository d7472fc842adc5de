package kube

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// pod is a workload with its pod template. Each init container becomes a pre_start hook, and each other one a service.
type pod struct {
	*object
	spec, labels field
	replicas     int
	// main is the service of the first container. It owns the network that the sidecars share.
	main doc
	// services holds main and the sidecars.
	services []doc
}

func (p *pod) isJob() bool { return p.kind == "Job" || p.kind == "CronJob" }

// fixedName returns the name of the workload's only pod, or "" if Kubernetes generates it.
func (p *pod) fixedName() string {
	return map[string]string{"StatefulSet": p.name + "-0", "Pod": p.name}[p.kind]
}

// hostname returns the host name of the pod's containers, or "" if it is not fixed.
func (p *pod) hostname() string {
	switch own := p.spec.text("hostname"); {
	case p.spec.flag("hostNetwork"):
		return own
	case p.kind == "StatefulSet": // its controller overrides the template
		return p.fixedName()
	default:
		return cmp.Or(own, p.fixedName())
	}
}

func (p *pod) containers() []field {
	return append(p.spec.get("initContainers").list(), p.spec.get("containers").list()...)
}

func (c *converter) workload(o *object) {
	spec := o.get("spec")
	if o.kind == "CronJob" {
		spec = spec.get("jobTemplate", "spec")
	}
	template := spec.get("template")
	if o.kind == "Pod" {
		template = o.field
	}
	ignoreBookkeeping(template.get("metadata"))
	spec.ignore("selector", "revisionHistoryLimit", "serviceName", "podManagementPolicy")
	p := &pod{
		object:   o,
		spec:     template.get("spec"),
		labels:   template.get("metadata", "labels"),
		replicas: spec.number("replicas", 1),
		main:     doc{},
	}
	c.pods = append(c.pods, p)
	if o.kind == "StatefulSet" && p.replicas > 1 {
		spec.get("replicas").fail(
			"replicas cannot have their own names and volumes; use one, and protect its volume with copies")
	}
	c.apiAccess(p)
	c.containers(p)
	policy := p.spec.text("restartPolicy")
	if p.isJob() {
		p.main["restart"] = "no"
		if retries := spec.number("backoffLimit", 6); retries > 0 {
			p.main["restart"] = fmt.Sprint("on-failure:", retries)
		}
	} else {
		p.main.put("restart", map[string]string{"Never": "no", "OnFailure": "on-failure"}[policy])
	}
	if o.kind == "CronJob" {
		c.schedule(p, spec)
	}
	if p.replicas != 1 {
		p.main.put("deploy.replicas", &p.replicas)
	}
	spec.get("updateStrategy").implied("type", "RollingUpdate")
	recreates := spec.text("strategy", "type") == "Recreate" || o.kind == "StatefulSet"
	if recreates || spec.get("strategy", "rollingUpdate", "maxSurge").value == "0" {
		p.main.put("deploy.update_config.order", "stop-first")
	}
	p.main.put("deploy.update_config.monitor", seconds(spec.number("minReadySeconds", 0)))
}

// apiAccess refuses a workload whose service account has a role.
func (c *converter) apiAccess(p *pod) {
	account := cmp.Or(p.spec.text("serviceAccountName"), p.spec.text("serviceAccount"), "default")
	if p.spec.get("automountServiceAccountToken").set() && !p.spec.flag("automountServiceAccountToken") {
		return
	}
	for _, o := range c.all {
		namesObject := func(id string) bool { return strings.EqualFold(id, o.id()) }
		if !strings.HasSuffix(o.kind, "RoleBinding") || slices.ContainsFunc(c.Skip, namesObject) {
			continue
		}
		for _, s := range o.get("subjects").list() {
			namesAccount := s.text("kind") == "ServiceAccount" && s.text("name") == account
			if namesAccount && cmp.Or(s.text("namespace"), o.namespace, c.Namespace) == c.Namespace {
				p.fail(
					"uses the Kubernetes API through %s; skip the workload, or the binding if it works without the API",
					o.id())
			}
		}
	}
}

// containers adds the services of a pod. Init containers run in order before the first one, on its node.
func (c *converter) containers(p *pod) {
	all := p.containers()
	inits := len(p.spec.get("initContainers").list())
	if len(all) == inits {
		p.spec.get("containers").fail("must list a container")
	}
	for i, in := range all {
		if i < inits && in.text("restartPolicy") != "Always" {
			c.initContainer(p, in)
			continue
		}
		name := p.name + "-" + in.text("name")
		out := doc{}
		if i == inits {
			name = p.name
			out = p.main
		}
		if other := c.owners[name]; other != nil {
			in.fail("would become service %s, like a container of %s; rename one", name, other.id())
		}
		c.owners[name] = p
		c.services[name] = out
		p.services = append(p.services, out)
		out.put("hostname", p.hostname())
		switch {
		case i == inits:
			p.network(out)
		case p.kind == "CronJob":
			in.fail("a scheduled job cannot have a sidecar; merge their commands")
		default:
			p.sidecar(in, out, i < inits)
		}
		if p.replicas == 0 {
			out.put("deploy.replicas", &p.replicas)
		}
		p.placement(out)
		c.container(p, in, out)
	}
}

func (p *pod) sidecar(in field, out doc, early bool) {
	if p.replicas > 1 || p.isJob() {
		in.fail("a sidecar requires a workload that keeps running, with one replica")
	}
	if early {
		in.get("restartPolicy").note(
			"the sidecar starts after the main container and all init containers, not before them")
	}
	out["network_mode"] = "service:" + p.name
	if p.spec.flag("hostNetwork") {
		out["network_mode"] = "host"
		out.add("x-piccolo.beside", p.name)
		out.add("depends_on", p.name) // and so on the init containers
		in.get("name").note("shares the host's network only if it runs on the node of %s; pin both services", p.name)
	}
}

// network converts the settings of a service that has a network namespace of its own, or the host's.
func (p *pod) network(out doc) {
	if p.spec.flag("hostNetwork") {
		out["network_mode"] = "host"
	}
	p.spec.implied("dnsPolicy", "ClusterFirst", "None")
	p.spec.implied("enableServiceLinks", "false")
	if p.spec.get("dnsPolicy").value == "None" {
		out.put("dns", p.spec.get("dnsConfig", "nameservers").texts())
	}
	out.put("dns_search", p.spec.get("dnsConfig", "searches").texts())
	for _, alias := range p.spec.get("hostAliases").list() {
		for _, name := range alias.get("hostnames").texts() {
			out.add("extra_hosts", name+"="+alias.text("ip"))
		}
	}
	for _, s := range p.spec.get("securityContext", "sysctls").list() {
		out.add("sysctls", s.text("name")+"="+s.text("value"))
	}
}

func (p *pod) placement(out doc) {
	if p.kind == "DaemonSet" {
		out.put("deploy.mode", "global")
	}
	p.spec.implied("schedulerName", "default-scheduler")
	out.put("x-piccolo.pin", p.spec.text("nodeName"))
	for _, label := range p.spec.get("nodeSelector").keys() {
		constrain(out, label, "==", p.spec.text("nodeSelector", label))
	}
	nodeAffinity(p.spec.get("affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution"), out)
}

// nodeAffinity converts the node requirements that have no alternatives.
func nodeAffinity(required field, out doc) {
	terms := required.get("nodeSelectorTerms").list()
	if len(terms) != 1 {
		return
	}
	for _, e := range terms[0].get("matchExpressions").list() {
		operator := map[string]string{"In": "==", "NotIn": "!="}[e.text("operator")]
		values := e.get("values").texts()
		if operator == "" || operator == "==" && len(values) != 1 {
			e.note("is not converted: a constraint compares with one value; give the nodes a label and require that")
			continue
		}
		for _, value := range values {
			constrain(out, e.text("key"), operator, value)
		}
	}
}

func constrain(out doc, label, operator, value string) {
	key := "node.labels." + label[strings.LastIndex(label, "/")+1:]
	switch strings.TrimPrefix(label, "beta.") {
	case "kubernetes.io/hostname":
		key = "node.hostname"
	case "kubernetes.io/arch":
		key = "node.platform.arch"
	case "kubernetes.io/os":
		key = "node.platform.os"
	case "node-role.kubernetes.io/master", "node-role.kubernetes.io/control-plane":
		key, value = "node.role", "master"
	}
	out.add("deploy.placement.constraints", key+operator+value)
}

// schedule converts a CronJob to a rule.
func (c *converter) schedule(p *pod, job field) {
	spec := p.get("spec")
	spec.ignore("successfulJobsHistoryLimit", "failedJobsHistoryLimit")
	spec.implied("concurrencyPolicy", "Forbid")
	rule := doc{
		"at":      spec.text("schedule"),
		"do":      "run",
		"timeout": seconds(job.number("activeDeadlineSeconds", 24*60*60)),
	}
	p.main.add("x-piccolo.rules", rule)
	if spec.flag("suspend") {
		p.replicas = 0
	}
	zone := cmp.Or(spec.text("timeZone"), "UTC")
	if c.timezone = cmp.Or(c.timezone, zone); zone != c.timezone {
		spec.get("timeZone").note("an app has one time zone, so this schedule is in %s instead of %s", c.timezone, zone)
	}
}

// autoscaler converts the first CPU or memory target of a HorizontalPodAutoscaler.
func (c *converter) autoscaler(o *object) {
	spec := o.get("spec")
	target := o.get("spec", "scaleTargetRef")
	target.use()
	scaled := c.find(target.text("kind"), target.get("name"), false)
	p := c.owners[target.text("name")]
	if p == nil || p.object != scaled || len(p.errors) > 0 {
		return
	}
	resource := "cpu"
	percent := spec.number("targetCPUUtilizationPercentage", 80)
	amount := 0.0
	if metrics := spec.get("metrics").list(); len(metrics) > 0 {
		m := metrics[max(0, slices.IndexFunc(metrics, func(m field) bool { return m.get("resource").set() }))]
		m.use()
		goal := m.get("resource", "target")
		resource = m.text("resource", "name")
		percent = goal.number("averageUtilization", 0)
		amount = goal.get("averageValue").quantity()
	}
	request := p.spec.get("containers").list()[0].get("resources")
	requested := cmp.Or(request.get("requests", resource).quantity(), request.get("limits", resource).quantity())
	amount = cmp.Or(amount, requested*float64(percent)/100)
	amount *= map[string]float64{"cpu": 100, "memory": 1.0 / (1 << 20)}[resource]
	if amount == 0 {
		o.note("is not converted: it needs a CPU or memory target, and a request for that resource")
		return
	}
	p.main.put("x-piccolo.autoscale", doc{
		"min":    spec.number("minReplicas", 1),
		"max":    spec.number("maxReplicas", 0),
		resource: rounded(amount),
	})
}
