package kube

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// secretKeys returns the keys of a Secret, and whether the input lists all of them. It never reads the values.
func (c *converter) secretKeys(name string) (keys []string, known bool) {
	if keys, known = c.keys[name]; known {
		return keys, true
	}
	for _, o := range c.secretSources[name] {
		switch o.kind {
		case "Secret":
			keys = append(o.get("data").keys(), o.get("stringData").keys()...)
			known = true
		case "SealedSecret":
			keys = append(o.get("spec", "encryptedData").keys(), o.get("spec", "template", "data").keys()...)
			known = true
		case "ExternalSecret":
			template := o.get("spec", "target", "template")
			keys = template.get("data").keys()
			known = !template.get("templateFrom").set()
			if len(keys) == 0 || template.text("mergePolicy") == "Merge" {
				for _, d := range o.get("spec", "data").list() {
					keys = append(keys, d.text("secretKey"))
				}
				known = known && !o.get("spec", "dataFrom").set()
			}
		}
		o.handled = true
		o.use()
	}
	slices.Sort(keys)
	if known {
		c.keys[name] = keys
	}
	return keys, known
}

// allSecretKeys is like secretKeys, but reports unknown keys.
func (c *converter) allSecretKeys(name field, optional bool) []string {
	keys, known := c.secretKeys(name.text())
	if !known && optional {
		name.note("the keys of the optional Secret %q are not in the input", name.text())
	} else if !known {
		name.fail("the keys of Secret %q are unknown; add its manifest, whose values may be empty", name.text())
	}
	return keys
}

// secret returns the name of the Piccolo secret that holds the given keys of a Secret, one after the other.
func (c *converter) secret(ref field, keys ...string) string {
	name := c.Name + "." + ref.text() + "." + strings.Join(keys, "-")
	if err := workload.ValidateFileName(name); err != nil { // this also keeps shell syntax out of the command
		ref.fail("%v", err)
	}
	template := ""
	for _, key := range keys {
		all, known := c.secretKeys(ref.text())
		if _, found := slices.BinarySearch(all, key); known && !found {
			ref.fail("Secret %q has no key %q", ref.text(), key)
		}
		template += fmt.Sprintf("{{index .data %q | base64decode}}", key)
	}
	command := fmt.Sprintf("kubectl get -n %s secret/%s -o go-template='%s' | piccolo secret create %s -",
		c.Namespace, ref.text(), template, name)
	if cmp.Or(c.commands[name], command) != command {
		ref.fail("two keys would become secret %s; rename one", name)
	}
	c.commands[name] = command
	return name
}

// config declares a key of a ConfigMap as a config, and returns its name.
func (c *converter) config(ref field, key string) string {
	o := c.byID["ConfigMap/"+ref.text()]
	if !o.get("data", key).set() {
		ref.fail("%s has no text under the key %q", o.id(), key)
	}
	name := o.name + "_" + key // object names have no underscores
	c.configs[name] = doc{"content": o.text("data", key)}
	return name
}

// mountFiles mounts each key of a ConfigMap or Secret as a file, and returns their number. mode is the default mode.
func (c *converter) mountFiles(p *pod, source, m field, mode int, out doc) (mounted int) {
	from := source.get("configMap")
	secret := source.get("secret").set()
	if secret {
		from = source.get("secret")
	}
	ref := from.get("name")
	optional := from.flag("optional")
	if from.get("secretName").set() {
		ref = from.get("secretName")
	}
	mode = from.number("defaultMode", mode)
	subpath := m.text("subPath")
	items := from.get("items").list()
	var keys []string
	switch {
	case !secret:
		if o := c.find("ConfigMap", ref, optional); o != nil {
			keys = append(o.get("data").keys(), o.get("binaryData").keys()...)
		} else {
			return 0
		}
	case optional, len(items) == 0 && subpath == "":
		keys = c.allSecretKeys(ref, optional)
	default:
		keys = []string{subpath}
	}
	mount := func(key, file string, mode int) {
		prefix := strings.TrimSuffix(path.Join("/", subpath), "/") + "/"
		rest, within := strings.CutPrefix(path.Join("/", file)+"/", prefix)
		if !within || optional && !slices.Contains(keys, key) {
			return
		}
		use := doc{"target": path.Join("/", m.text("mountPath"), rest)}
		if group := p.spec.text("securityContext", "fsGroup"); group != "" {
			use["gid"] = group
			mode |= 0o440
		}
		if mode&^0o200 != 0o444 {
			use["mode"] = fmt.Sprintf("%04o", mode)
		}
		mounted++
		if secret {
			name := c.secret(ref, key)
			use["source"] = name
			c.secrets[name] = doc{"external": true}
			out.add("secrets", use)
		} else {
			use["source"] = c.config(ref, key)
			out.add("configs", use)
		}
	}
	for _, item := range items {
		mount(item.text("key"), item.text("path"), item.number("mode", mode))
	}
	if len(items) == 0 {
		for _, key := range keys {
			mount(key, key, mode)
		}
	}
	return mounted
}
