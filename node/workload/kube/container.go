package kube

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// process converts what a service and a pre_start hook have in common.
func (c *converter) process(p *pod, in field, out doc) {
	if out["image"] = in.text("image"); out["image"] == "" {
		in.get("image").fail("is missing")
	}
	env := c.environment(p, in)
	out.put("environment", env.plain)
	out.put("x-piccolo.secret_env", env.secret)
	out.put("entrypoint", env.expandAll(in.get("command")))
	out.put("command", env.expandAll(in.get("args")))
	out.put("working_dir", in.text("workingDir"))
	in.ignore("terminationMessagePath", "terminationMessagePolicy")
	p.security(in.get("securityContext"), out)
	for _, m := range in.get("volumeMounts").list() {
		c.mount(p, m, out)
	}
}

// initContainer adds a pre_start hook, which inherits neither the mounts nor the variables of its service.
func (c *converter) initContainer(p *pod, in field) {
	out := doc{"per_replica": true, "x-piccolo": doc{"inherit": false}}
	c.process(p, in, out)
	in.ignore("name")
	in.implied("imagePullPolicy", "IfNotPresent")
	out.put("cpus", rounded(in.get("resources", "limits", "cpu").quantity()))
	out.put("mem_limit", size(in.get("resources", "limits", "memory").quantity()))
	steps, _ := p.main["pre_start"].([]any)
	p.main["pre_start"] = append(steps, out)
}

func isHook(out doc) bool { return out["per_replica"] != nil }

func (c *converter) container(p *pod, in field, out doc) {
	c.process(p, in, out)
	out.put("pull_policy", map[string]string{"Always": "always", "Never": "never"}[in.text("imagePullPolicy")])
	for from, to := range map[string]string{"postStart": "post_start", "preStop": "pre_stop"} {
		if command := in.get("lifecycle", from, "exec", "command").texts(); command != nil {
			out.add(to, doc{"command": command})
		}
	}
	out.put("tty", in.flag("tty"))
	out.put("stdin_open", in.flag("stdin"))
	out["stop_grace_period"] = fmt.Sprint(p.spec.number("terminationGracePeriodSeconds", 30), "s")
	for from, to := range map[string]string{"limits": "limits", "requests": "reservations"} {
		out.put("deploy.resources."+to+".cpus", rounded(in.get("resources", from, "cpu").quantity()))
		out.put("deploy.resources."+to+".memory", size(in.get("resources", from, "memory").quantity()))
	}
	for _, port := range in.get("ports").list() {
		port.ignore("name")
		published := doc{
			"target":    port.number("containerPort", 0),
			"published": port.number("hostPort", 0),
			"protocol":  protocol(port),
			"mode":      "host",
		}
		published.put("host_ip", port.text("hostIP"))
		if published["published"] != 0 && !p.spec.flag("hostNetwork") {
			p.main.add("ports", published)
		}
	}
	p.shared(out)
	p.probes(in, out)
}

func protocol(port field) string { return strings.ToLower(cmp.Or(port.text("protocol"), "tcp")) }

// port returns the number of a port given by number or name, or 0 if the pod has no such name.
func (p *pod) port(name string) int {
	for _, container := range p.containers() {
		for _, port := range container.get("ports").list() {
			if name != "" && port.text("name") == name {
				return port.number("containerPort", 0)
			}
		}
	}
	n, _ := strconv.Atoi(name)
	return n
}

func (p *pod) security(own field, out doc) {
	shared := p.spec.get("securityContext")
	if user := cmp.Or(own.text("runAsUser"), shared.text("runAsUser")); user != "" {
		out["user"] = strings.TrimSuffix(user+":"+cmp.Or(own.text("runAsGroup"), shared.text("runAsGroup")), ":")
		own.ignore("runAsNonRoot")
		shared.ignore("runAsNonRoot")
	}
	own.get("seccompProfile").implied("type", "RuntimeDefault")
	shared.get("seccompProfile").implied("type", "RuntimeDefault")
	out.put("privileged", own.flag("privileged"))
	out.put("read_only", own.flag("readOnlyRootFilesystem"))
	out.put("cap_add", own.get("capabilities", "add").texts())
	out.put("cap_drop", own.get("capabilities", "drop").texts())
	// With no-new-privileges, crun stacks its own AppArmor profile on the container's, which then denies signals between
	// the container's processes. A converted file must run on any node, so the option is left to the user.
	if escalation := own.get("allowPrivilegeEscalation"); escalation.set() && !own.flag("allowPrivilegeEscalation") {
		escalation.note("is not enforced, so setuid programs work; add `security_opt: [no-new-privileges]` " +
			"unless a node has AppArmor 4, as on Debian 13 and Ubuntu, where that option blocks signals")
	}
}

// shared converts the groups and namespaces of a pod. Hooks have those of their service.
func (p *pod) shared(out doc) {
	context := p.spec.get("securityContext")
	context.ignore("fsGroupChangePolicy")
	for _, group := range append(context.get("supplementalGroups").texts(), context.text("fsGroup")) {
		if group != "" {
			out.add("group_add", group)
		}
	}
	if p.spec.flag("hostPID") {
		out["pid"] = "host"
	}
	if p.spec.flag("hostIPC") {
		out["ipc"] = "host"
	}
}

func (p *pod) probes(in field, out doc) {
	start := 0
	ready := in.get("readinessProbe")
	if s := in.get("startupProbe"); s.set() {
		start = s.number("initialDelaySeconds", 0) + s.number("periodSeconds", 10)*s.number("failureThreshold", 3)
		s.note("is not run; its %d seconds become the start_period of the other probes", start)
	}
	live := p.probe(in, in.get("livenessProbe"), start)
	out.put("x-piccolo.probes.live", live)
	if live == nil { // Kubernetes ignores the image's check
		out.put("healthcheck.disable", true)
	}
	// Kubernetes waits this long for a ready pod before a rollout fails.
	deadline := p.get("spec").number("progressDeadlineSeconds", 600)
	out.put("x-piccolo.probes.ready", p.probe(in, ready, max(start, deadline)))
}

func (p *pod) probe(container, in field, start int) doc {
	if !in.set() {
		return nil
	}
	port := func(action field) int {
		n := p.port(action.text("port"))
		if n == 0 {
			action.get("port").fail("the pod has no port %q", action.text("port"))
		}
		return n
	}
	out := doc{}
	http := in.get("httpGet")
	switch {
	case in.get("exec").set():
		out["command"] = literalEnvironment(container).expandAll(in.get("exec", "command"))
	case in.get("tcpSocket").set():
		out["tcp"] = port(in.get("tcpSocket"))
	case in.get("grpc").set():
		out["tcp"] = port(in.get("grpc"))
		in.get("grpc").note("becomes a TCP probe")
	case !http.set():
		in.fail("must have exec, httpGet, tcpSocket or grpc")
	case len(http.get("httpHeaders").list()) > 0:
		out["tcp"] = port(http)
		http.note("becomes a TCP probe, because it uses headers")
	case http.text("scheme") == "HTTPS":
		out["https"] = fmt.Sprint(port(http), "/", strings.TrimPrefix(http.text("path"), "/"))
	default:
		out["http"] = fmt.Sprint(port(http), "/", strings.TrimPrefix(http.text("path"), "/"))
	}
	in.implied("successThreshold", "1")
	out.put("interval", seconds(in.number("periodSeconds", 0)))
	out.put("timeout", seconds(in.number("timeoutSeconds", 0)))
	out.put("retries", in.number("failureThreshold", 0))
	out.put("start_period", seconds(start+in.number("initialDelaySeconds", 0)))
	return out
}
