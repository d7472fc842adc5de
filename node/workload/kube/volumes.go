package kube

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

// mount converts one entry of volumeMounts.
func (c *converter) mount(p *pod, m field, out doc) {
	name := m.text("name")
	use := doc{"type": "volume", "target": path.Join("/", m.text("mountPath"))}
	use.put("read_only", m.flag("readOnly"))
	if m.get("subPathExpr").set() {
		m.get("subPathExpr").fail("is not supported; use subPath")
	}
	volumes := p.spec.get("volumes").list()
	templates := p.get("spec", "volumeClaimTemplates").list()
	if i := slices.IndexFunc(templates, func(t field) bool { return t.text("metadata", "name") == name }); i >= 0 {
		templates[i].ignore("apiVersion", "kind", "status")
		c.claim(p, name+"-"+p.name+"-0", templates[i].get("spec"), use, out)
	} else if i := slices.IndexFunc(volumes, func(v field) bool { return v.text("name") == name }); i < 0 {
		m.fail("the pod has no volume %q", name)
	} else if c.fileVolume(p, volumes[i], m, out) {
		return
	} else {
		c.volume(p, volumes[i], use, out)
	}
	source, _ := use["source"].(string)
	switch subpath := m.text("subPath"); {
	case use["type"] == "bind":
		source = path.Join(source, subpath)
		use["source"] = source
		if strings.HasPrefix(source, "/dev/") && source != "/dev/shm" && !isHook(out) {
			out.add("devices", doc{"source": source, "target": use["target"]})
			return
		}
		propagation := map[string]string{"HostToContainer": "rslave", "Bidirectional": "rshared"}
		use.put("bind.propagation", propagation[m.text("mountPropagation")])
	case use["type"] == "tmpfs" && use["read_only"] == nil && !isHook(out): // only the short syntax can allow programs
		options := "exec"
		if tmpfs, limited := use["tmpfs"].(doc); limited {
			options += fmt.Sprint(",size=", tmpfs["size"])
		}
		out.add("tmpfs", fmt.Sprint(use["target"], ":", options))
		return
	case source != "", use["type"] == "volume" && p.mounts(name) > 1: // a subpath requires Podman 5
		use.put("volume.subpath", subpath)
	}
	out.add("volumes", use)
}

// fileVolume mounts a volume of ConfigMaps and Secrets, and reports whether v is one.
func (c *converter) fileVolume(p *pod, v, m field, out doc) bool {
	sources := []field{v}
	if v.get("projected").set() {
		sources = v.get("projected", "sources").list()
	}
	mounted := 0
	for _, source := range sources {
		if !source.get("configMap").set() && !source.get("secret").set() {
			return false
		}
		mounted += c.mountFiles(p, source, m, v.get("projected").number("defaultMode", 0o644), out)
	}
	target := path.Join("/", m.text("mountPath"))
	configs, _ := out["configs"].([]any)
	secrets, _ := out["secrets"].([]any)
	switch {
	case mounted == 0 && m.text("subPath") != "":
		m.note("is not converted: the volume has no file for it")
	case !slices.ContainsFunc(slices.Concat(configs, secrets), func(use any) bool { return use.(doc)["target"] == target }):
		out.add("volumes", doc{"type": "tmpfs", "target": target, "read_only": true}) // hides the image's files
	}
	return true
}

// volume sets the source of use, a mount of the service out.
func (c *converter) volume(p *pod, v field, use, out doc) {
	switch claim := v.get("persistentVolumeClaim"); {
	case claim.set():
		use.put("read_only", claim.flag("readOnly"))
		if o := c.find("PersistentVolumeClaim", claim.get("claimName"), false); o != nil {
			c.claim(p, o.name, o.get("spec"), use, out)
		}
	case slices.Contains(v.keys(), "emptyDir"), len(v.keys()) == 1:
		c.emptyDir(p, v, use)
	case !c.existingStorage(p.name+"_"+v.text("name"), v, use):
		v.fail("this type of volume is not supported; use a claim, emptyDir, hostPath, nfs, configMap or secret")
	}
}

// mounts returns how often the pod's containers mount a volume.
func (p *pod) mounts(volume string) (n int) {
	for _, container := range p.containers() {
		for _, m := range container.get("volumeMounts").list() {
			if m.text("name") == volume {
				n++
			}
		}
	}
	return n
}

// emptyDir converts a volume that starts empty in each pod, and that all of its users may write.
func (c *converter) emptyDir(p *pod, v field, use doc) {
	mounts := p.mounts(v.text("name"))
	if dir := v.get("emptyDir"); mounts == 1 && dir.text("medium") == "Memory" {
		use["type"] = "tmpfs"
		use.put("tmpfs.size", size(dir.get("sizeLimit").quantity()))
		return
	}
	use.put("volume.nocopy", true)
	use.put("x-piccolo.mode", "0777")
	p.fsGroup(use, "2777")
	if mounts == 1 || !p.spec.flag("hostNetwork") || !p.hasSidecar() {
		use.put("x-piccolo.scratch", v.text("name"))
		return
	}
	name := p.name + "_" + v.text("name")
	use["source"] = name
	c.volumes[name] = doc{"x-piccolo": doc{"floating": true}}
	v.get("name").note("becomes the volume %s, which updates do not empty, "+
		"because sidecars on the host's network are independent services", name)
}

func (p *pod) hasSidecar() bool {
	keepsRunning := func(in field) bool { return in.text("restartPolicy") == "Always" }
	return len(p.spec.get("containers").list()) > 1 ||
		slices.ContainsFunc(p.spec.get("initContainers").list(), keepsRunning)
}

// fsGroup gives a volume the pod's fsGroup and a mode, and reports whether the pod has that setting.
func (p *pod) fsGroup(use doc, mode string) bool {
	context := p.spec.get("securityContext")
	if context.get("fsGroup").set() {
		use.put("x-piccolo.group", context.number("fsGroup", 0))
		use.put("x-piccolo.mode", mode)
	}
	return context.get("fsGroup").set()
}

// existingStorage converts a volume or PersistentVolume that is on a host or an NFS server, and reports whether it is.
func (c *converter) existingStorage(name string, v field, use doc) bool {
	if dir := cmp.Or(v.text("hostPath", "path"), v.text("local", "path")); dir != "" {
		use["type"] = "bind"
		use["source"] = path.Join("/", dir)
		kind := v.text("hostPath", "type")
		use["bind"] = doc{"create_host_path": kind == "DirectoryOrCreate" || kind == "" && !v.get("local").set()}
		return true
	}
	server := v.text("nfs", "server")
	export := v.text("nfs", "path")
	if csi := v.get("csi"); csi.get("driver").value == "nfs.csi.k8s.io" {
		csi.ignore("driver", "volumeHandle")
		a := csi.get("volumeAttributes")
		server = a.text("server")
		export = path.Join("/", a.text("share"), cmp.Or(a.text("subDir"), a.text("subdir")))
	}
	if server == "" {
		return false
	}
	options := strings.Join(append([]string{"addr=" + server}, v.get("mountOptions").texts()...), ",")
	use["source"] = name
	c.volumes[name] = doc{"driver_opts": doc{"type": "nfs", "o": options, "device": ":" + export}}
	use.put("read_only", v.get("nfs").flag("readOnly"))
	use.put("volume.nocopy", true)
	return true
}

// claim converts the spec of a PersistentVolumeClaim.
func (c *converter) claim(p *pod, name string, spec field, use, out doc) {
	spec.ignore("accessModes", "resources")
	spec.implied("volumeMode", "Filesystem")
	class := spec.text("storageClassName")
	if pv := c.boundVolume(name, class, spec); pv != nil && c.existingStorage(name, pv.get("spec"), use) {
		pv.handled = true
		pv.get("spec").ignore("accessModes", "capacity", "claimRef",
			"persistentVolumeReclaimPolicy", "storageClassName", "volumeMode")
		required := pv.get("spec", "nodeAffinity", "required")
		nodeAffinity(required, p.main)
		if !isHook(out) {
			nodeAffinity(required, out)
		}
		group := p.spec.get("securityContext", "fsGroup")
		if group.set() && !pv.get("spec", "hostPath").set() && !pv.get("spec", "nfs").set() {
			group.note("does not change the group of the existing files of %s", pv.id())
		}
		return
	}
	if p.replicas > 1 || p.kind == "DaemonSet" {
		p.fail("its instances cannot share the claim %s across nodes; use one replica or an NFS volume", name)
	}
	volume := doc{}
	if strings.Contains(class, "longhorn") {
		volume.put("x-piccolo.copies", 1)
	}
	use["source"] = name
	c.volumes[name] = volume
	use.put("volume.nocopy", true)
	if p.fsGroup(use, "2770") {
		p.spec.get("securityContext", "fsGroup").note(
			"applies to a claim's top directory and to new files; files that you import keep their group and mode")
	}
	spec.get("resources").note(
		"becomes the empty volume %s, without this size limit; bring its data with `piccolo volume import`", name)
}

// boundVolume returns the PersistentVolume that a claim binds, or nil if the input does not determine one.
func (c *converter) boundVolume(name, class string, spec field) *object {
	if spec.text("volumeName") != "" {
		return c.find("PersistentVolume", spec.get("volumeName"), false)
	}
	var free []*object
	claims := 0
	for _, o := range c.storage {
		switch ref := o.get("spec", "claimRef"); {
		case ref.text("name") == name && cmp.Or(ref.text("namespace"), c.Namespace) == c.Namespace:
			return o
		case ref.set(), !spec.get("storageClassName").set(), o.text("spec", "storageClassName") != class:
		case o.kind == "PersistentVolumeClaim":
			claims++
		case selects(spec.get("selector"), o.get("metadata", "labels")):
			free = append(free, o)
		}
	}
	if len(free) == 1 && (claims <= 1 || spec.get("selector").set()) {
		return free[0]
	}
	if len(free) > 0 {
		spec.fail("the input does not determine its PersistentVolume; set volumeName")
	}
	return nil
}
