package compose

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

var (
	// versionSuffix ends the name under which the cluster stores one content of an app's secret or config.
	versionSuffix = lean.Regexp(`-[a-z2-7]{10}$`)
	imageDigest   = lean.Regexp(`@sha256:([0-9a-f]{12})[0-9a-f]{52}`)
)

// Summary is Diff in the user's names. Where Diff has the generated names of two versions of some files, Summary has
// one difference with Content.
func Summary(from, to workload.App) []workload.Difference {
	from = from.Clone()
	to = to.Clone()
	contents := alignContents(from, to)
	hideVersions(from)
	hideVersions(to)

	ownDir := workload.OwnPath(to.Name, "")
	ownPath := regexp.MustCompile(regexp.QuoteMeta(ownDir) + `[^/:,]+`)
	asWritten := func(path string) string { return written(projectPath(strings.TrimPrefix(path, ownDir))) }
	values := Diff(from, to)
	for i := range values {
		d := &values[i]
		switch _, key := d.Service(); key {
		case "image":
			d.From, d.To = shortImages(d.From, d.To)
		case "volumes":
			d.From = ownPath.ReplaceAllStringFunc(d.From, asWritten)
			d.To = ownPath.ReplaceAllStringFunc(d.To, asWritten)
		}
	}
	return append(values, contents...)
}

// shortImages omits the digests of two images, or shortens them if nothing else differs.
func shortImages(from, to string) (string, string) {
	digest := ""
	if imageDigest.ReplaceAllString(from, "") == imageDigest.ReplaceAllString(to, "") {
		digest = "@$1"
	}
	return imageDigest.ReplaceAllString(from, digest), imageDigest.ReplaceAllString(to, digest)
}

// alignContents returns the files that both apps use with different contents. It gives them the same names in to as in
// from, so that Diff does not list them again.
func alignContents(from, to workload.App) (changed []workload.Difference) {
	add := func(key, content string) {
		d := workload.Difference{Key: key, Content: content}
		if !slices.Contains(changed, d) {
			changed = append(changed, d)
		}
	}
	align := func(key, content, before string, now *string) {
		if *now != before && isGenerated(from, before) && strings.HasPrefix(*now, to.Name+"_") {
			add(key, content)
			*now = before
		}
	}
	for _, service := range to.Services {
		old := from.Service(service.Name)
		if old == nil {
			continue
		}
		key := "services." + service.Name
		deliveries := service.Spec.Deliveries(to.Name)
		for _, name := range slices.Sorted(maps.Keys(deliveries)) {
			if before, ok := old.Spec.Deliveries(from.Name)[name]; ok && before != deliveries[name] {
				add(key, written(projectPath(name)))
			}
		}
		for _, kind := range []workload.FileKind{workload.KindConfig, workload.KindSecret} {
			uses := service.Spec.Files(kind)
			for i, use := range uses {
				if use.Fills == "" {
					before := cmp.Or(nameInPlaceOf(use, old.Spec.Files(kind)), otherVersionOf(use, old.Spec.Files(kind)))
					align(key, cmp.Or(use.Env, use.Target), before, &uses[i].Name)
				}
			}
		}
		if old.Web != nil && service.Web != nil {
			align(key, "the secret of basic_auth", old.Web.Access.BasicAuth, &service.Web.Access.BasicAuth)
		}
	}
	if from.Broker != nil && to.Broker != nil {
		align(extension+".mqtt", "the broker's secret", from.Broker.Secret, &to.Broker.Secret)
	}
	return changed
}

// nameInPlaceOf returns the name of the file among others that is used in the same way as use, or "".
func nameInPlaceOf(use workload.SecretUse, others []workload.SecretUse) string {
	for _, other := range others {
		use.Name = other.Name
		use.Version = other.Version
		if use == other {
			return other.Name
		}
	}
	return ""
}

// otherVersionOf returns the name under which others have the same secret or config as use, or "".
func otherVersionOf(use workload.SecretUse, others []workload.SecretUse) string {
	for _, other := range others {
		if versionSuffix.ReplaceAllString(other.Name, "") == versionSuffix.ReplaceAllString(use.Name, "") {
			return other.Name
		}
	}
	return ""
}

func isGenerated(app workload.App, name string) bool {
	return strings.HasPrefix(name, app.Name+"_") && versionSuffix.MatchString(name)
}

// hideVersions removes an app's deliveries, and the generated parts of its files' names.
func hideVersions(app workload.App) {
	for i := range app.Services {
		spec := &app.Services[i].Spec
		setDelivery(spec, workload.AppsDir, "")
		spec.Secrets = slices.DeleteFunc(spec.Secrets, func(use workload.SecretUse) bool { return use.Fills != "" })
		for _, uses := range [][]workload.SecretUse{spec.Secrets, spec.Configs} {
			for n, use := range uses {
				switch {
				case use.Directory || use.Private():
					uses[n].Name = "uploaded"
				case isGenerated(app, use.Name):
					uses[n].Name = versionSuffix.ReplaceAllString(use.Name, "")
				}
			}
		}
	}
}
