package kube

import (
	"cmp"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// environment holds a container's variables: the values of plain ones, and the names of the secrets of the others.
type environment struct{ plain, secret doc }

func (e environment) setPlain(name, value string) {
	delete(e.secret, name)
	e.plain[name] = value
}

func (e environment) setSecret(name, secret string) {
	delete(e.plain, name)
	e.secret[name] = secret
}

func (c *converter) environment(p *pod, container field) environment {
	e := environment{doc{}, doc{}}
	for _, from := range container.get("envFrom").list() {
		prefix := from.text("prefix")
		if ref := from.get("secretRef"); ref.set() {
			for _, key := range c.allSecretKeys(ref.get("name"), ref.flag("optional")) {
				e.setSecret(prefix+key, c.secret(ref.get("name"), key))
			}
		} else if o := c.find("ConfigMap", from.get("configMapRef", "name"), from.get("configMapRef").flag("optional")); o != nil {
			for _, key := range o.get("data").keys() {
				e.setPlain(prefix+key, o.text("data", key))
			}
		}
	}
	for _, v := range container.get("env").list() {
		if from := v.get("valueFrom"); from.set() {
			c.variable(p, e, v.text("name"), from)
		} else {
			e.setPlain(v.text("name"), e.expand(v.get("value")))
		}
	}
	return e
}

// literalEnvironment returns the variables that the kubelet expands in a probe: only the values written under env.
func literalEnvironment(container field) environment {
	e := environment{doc{}, doc{}}
	for _, v := range container.get("env").list() {
		e.setPlain(v.text("name"), v.text("value"))
	}
	return e
}

func (c *converter) variable(p *pod, e environment, name string, from field) {
	if ref := from.get("secretKeyRef"); ref.set() {
		if keys, _ := c.secretKeys(ref.text("name")); ref.flag("optional") && !slices.Contains(keys, ref.text("key")) {
			ref.note("%s is not set: its optional secret is not in the input", name)
		} else {
			e.setSecret(name, c.secret(ref.get("name"), ref.text("key")))
		}
		return
	}
	if ref := from.get("configMapKeyRef"); ref.set() {
		o := c.find("ConfigMap", ref.get("name"), ref.flag("optional"))
		key := ref.text("key")
		switch {
		case o == nil:
		case o.get("data", key).set():
			e.setPlain(name, o.text("data", key))
		case !ref.flag("optional"):
			ref.fail("%s has no key %q", o.id(), key)
		}
		return
	}
	known := map[string]string{
		"metadata.name":      cmp.Or(p.fixedName(), "{{.Task.Name}}"),
		"metadata.uid":       "{{.Task.ID}}",
		"metadata.namespace": c.Namespace,
		"spec.nodeName":      "{{.Node.Hostname}}",
	}
	if p.kind == "StatefulSet" {
		known["metadata.labels['statefulset.kubernetes.io/pod-name']"] = p.fixedName()
		known["metadata.labels['apps.kubernetes.io/pod-index']"] = "0"
	}
	value := known[from.text("fieldRef", "fieldPath")]
	from.use()
	if value == "" {
		from.fail("has no equivalent; give %s a fixed value", name)
	}
	e.setPlain(name, value)
}

var reference = lean.Regexp(`\$\$|\$\([^)]*\)`)

// expand replaces $(NAME) and $$ as Kubernetes does.
func (e environment) expand(f field) string {
	if !strings.Contains(f.text(), "$") {
		return f.text()
	}
	added := 0
	return reference.Compiled().ReplaceAllStringFunc(f.text(), func(ref string) string {
		if ref == "$$" {
			return "$"
		}
		name := ref[2 : len(ref)-1]
		value, defined := e.plain[name].(string)
		switch added += len(value); {
		case e.secret[name] != nil:
			f.fail("%s is a secret, which cannot be part of another value; "+
				"store the whole value as a secret, or expand it with sh -c", ref)
		case added > workload.MaxAppSize:
			f.fail("is too long after expansion")
		case defined:
			return value
		}
		return ref
	})
}

// expandAll expands a command line.
func (e environment) expandAll(list field) (out []string) {
	for _, f := range list.list() {
		arg := e.expand(f)
		if known, _ := workload.Placeholders(arg); len(known) > 0 && arg != f.text() {
			f.fail("the name of the pod or node is available only as a variable; expand it with sh -c")
		}
		out = append(out, arg)
	}
	return out
}
