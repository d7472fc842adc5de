package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// MaxInput is the number of bytes of manifests that a caller should read at most.
const MaxInput = 16 << 20

// File holds manifests in YAML or JSON.
type File struct {
	Name    string
	Content []byte
}

// Options configures Convert.
type Options struct {
	// Namespace selects the objects to convert, together with those that name none. It is required if workloads are in
	// several namespaces.
	Namespace string
	// Name is the app's name. It defaults to the namespace.
	Name string
	// Skip lists the objects to leave out, as KIND/NAME.
	Skip []string
}

// Result is a Compose file that compose.Load accepts.
type Result struct {
	Compose string `json:"compose"`
	// Notes lists everything that was dropped or behaves differently.
	Notes []compose.Finding `json:"notes,omitempty"`
	// Secrets holds a shell command for each secret that the file needs, which copies it from Kubernetes.
	Secrets []string `json:"secrets,omitempty"`
}

// converter holds the state of one Convert call.
type converter struct {
	Options
	// all is the whole input. selected and byID hold the objects of the namespace that are not skipped.
	all, selected []*object
	byID          map[string]*object
	// storage holds the selected claims and PersistentVolumes. secretSources holds the objects that define a Secret,
	// and keys its sorted keys, by its name.
	storage       []*object
	secretSources map[string][]*object
	keys          map[string][]string
	pods          []*pod
	owners        map[string]*pod // by service name or alias
	timezone      string
	commands      map[string]string // by secret name

	services, volumes, secrets, configs doc
}

// Convert converts the objects of one namespace. If some of them cannot be converted, the error is a *compose.Error
// that lists them.
func Convert(ctx context.Context, files []File, o Options) (Result, error) {
	c := &converter{
		Options:       o,
		byID:          map[string]*object{},
		owners:        map[string]*pod{},
		commands:      map[string]string{},
		secretSources: map[string][]*object{},
		keys:          map[string][]string{},
		services:      doc{},
		volumes:       doc{},
		secrets:       doc{},
		configs:       doc{},
	}
	for _, f := range files {
		found, err := read(ctx, f)
		if err != nil {
			return Result{}, err
		}
		c.all = append(c.all, found...)
	}
	if err := cmp.Or(c.err(), c.selectObjects(), c.index()); err != nil {
		return Result{}, err
	}
	c.each(ctx, c.workload, workloadKinds()...)
	if len(c.pods) == 0 && ctx.Err() == nil {
		return Result{}, c.noWorkload()
	}
	c.each(ctx, c.service, "Service")
	c.each(ctx, c.autoscaler, "HorizontalPodAutoscaler")
	c.each(ctx, c.networkPolicy, "NetworkPolicy")
	c.routes()
	if err := cmp.Or(ctx.Err(), c.err()); err != nil {
		return Result{}, err
	}
	file := doc{"name": c.Name, "services": c.services}
	file.put("x-piccolo.timezone", c.timezone)
	file.put("volumes", c.volumes)
	file.put("secrets", c.secrets)
	file.put("configs", c.configs)
	text, err := file.render()
	if err == nil {
		err = c.validate(ctx, text)
	}
	if err != nil {
		return Result{}, err
	}
	return Result{Compose: text, Notes: c.notes(), Secrets: slices.Sorted(maps.Values(c.commands))}, nil
}

// noWorkload returns the error for an input without workloads. It lists the kinds that the input has, to reveal a typo.
func (c *converter) noWorkload() error {
	const maxKinds = 10
	var found []string
	seen := map[string]bool{}
	for _, o := range c.selected {
		if !seen[o.kind] && len(found) < maxKinds {
			seen[o.kind] = true
			found = append(found, fmt.Sprintf("%q (%s:%d)", topology.Shorten(o.kind), o.file, o.line))
		}
	}
	expected := strings.Join(workloadKinds(), ", ")
	err := fmt.Errorf("no workload found in namespace %s: expected one of %s", c.Namespace, expected)
	if len(found) == 0 {
		return err
	}
	return fmt.Errorf("%w, but found kind %s", err, strings.Join(found, ", "))
}

func workloadKinds() []string {
	return []string{"Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Pod"}
}

func (c *converter) selectObjects() error {
	found := map[string]bool{}
	for _, o := range c.all {
		if o.namespace != "" && slices.Contains(workloadKinds(), o.kind) {
			found[o.namespace] = true
		}
	}
	namespaces := strings.Join(slices.Sorted(maps.Keys(found)), ", ")
	if c.Namespace == "" && len(found) > 1 {
		return fmt.Errorf("each namespace becomes one app: select one of %s with --namespace", namespaces)
	}
	c.Namespace = cmp.Or(c.Namespace, namespaces, "default")
	c.Name = cmp.Or(c.Name, c.Namespace)
	if err := cmp.Or(topology.ValidateName(c.Namespace), topology.ValidateName(c.Name)); err != nil {
		return fmt.Errorf("name the app: %w", err)
	}
	unmatched := slices.Clone(c.Skip)
	for _, o := range c.all {
		named := func(id string) bool { return strings.EqualFold(id, o.id()) }
		hook, _ := o.get("metadata", "annotations", "helm.sh/hook").value.(string)
		unmatched = slices.DeleteFunc(unmatched, named) // a binding in another namespace can refuse a workload too
		switch first := c.byID[o.id()]; {
		case o.kind == "Namespace", o.kind != "PersistentVolume" && cmp.Or(o.namespace, c.Namespace) != c.Namespace:
		case slices.ContainsFunc(c.Skip, named):
		case hook != "" && !strings.Contains(hook, "install"):
			o.note("is left out: it is a Helm hook for %s", hook)
		case slices.Contains(workloadKinds(), o.kind) && len(o.get("metadata", "ownerReferences").list()) > 0:
			o.note("is left out: another object has created it")
		case first != nil:
			o.fail("is already defined at %s:%d", first.file, first.line)
		default:
			c.byID[o.id()] = o
			c.selected = append(c.selected, o)
		}
	}
	if len(unmatched) > 0 {
		return fmt.Errorf("cannot skip %s: the input has no such KIND/NAME", unmatched[0])
	}
	return nil
}

// index prepares the lookups of the selected objects, and refuses more workloads than an app can have services.
func (c *converter) index() error {
	workloads := 0
	for _, o := range c.selected {
		switch name := o.name; o.kind {
		case "PersistentVolume", "PersistentVolumeClaim":
			c.storage = append(c.storage, o)
		case "ExternalSecret":
			name = cmp.Or(o.text("spec", "target", "name"), name)
			fallthrough
		case "Secret", "SealedSecret":
			c.secretSources[name] = append(c.secretSources[name], o)
		}
		if slices.Contains(workloadKinds(), o.kind) {
			workloads++
		}
	}
	if workloads > workload.MaxServices {
		return fmt.Errorf(
			"namespace %s has %d workloads, but an app can have at most %d services: convert them in groups",
			c.Namespace, workloads, workload.MaxServices)
	}
	return nil
}

// each converts the selected objects of the given kinds, until ctx is done.
func (c *converter) each(ctx context.Context, convert func(*object), kinds ...string) {
	for _, o := range c.selected {
		if slices.Contains(kinds, o.kind) && ctx.Err() == nil {
			o.handled = true
			convert(o)
		}
	}
}

// find returns the object that a field names. If there is none, it reports that and returns nil.
func (c *converter) find(kind string, name field, optional bool) *object {
	o := c.byID[kind+"/"+name.text()]
	switch {
	case o != nil:
		o.handled = true
	case optional:
		name.note("the optional %s %q is not in the input", kind, name.text())
	default:
		name.fail("%s %q is not in the input", kind, name.text())
	}
	return o
}

func (c *converter) err() error {
	var all []compose.Finding
	for _, o := range c.all {
		all = append(all, o.errors...)
	}
	if len(all) == 0 {
		return nil
	}
	return &compose.Error{Findings: all}
}

// validate loads the Compose file, and attributes its errors to the workloads.
func (c *converter) validate(ctx context.Context, text string) error {
	if len(c.services) > workload.MaxServices {
		return fmt.Errorf("the containers become %d services, but an app can have at most %d: convert them in groups",
			len(c.services), workload.MaxServices)
	}
	if len(text) > compose.MaxFileSize {
		return fmt.Errorf("the generated Compose file would have %d KiB, but the limit is %d KiB%s",
			len(text)>>10, compose.MaxFileSize>>10, c.largestConfigs())
	}
	_, err := compose.Load(ctx, compose.Options{Files: []string{"-"}, Stdin: strings.NewReader(text), Dir: os.DevNull})
	if invalid, ok := errors.AsType[*compose.Error](err); ok {
		for i, f := range invalid.Findings {
			f.File = ""
			f.Line = 0
			f.Key = "as Compose " + f.Key
			if p := c.owners[f.Service]; p != nil {
				f.File = p.file
				f.Line = p.line
				f.Key = p.id() + " " + f.Key
			}
			invalid.Findings[i] = f
		}
	}
	return err
}

// largestConfigs returns a clause that names the three largest configs, or "" if there is none.
func (c *converter) largestConfigs() string {
	size := func(name string) int { return len(c.configs[name].(doc)["content"].(string)) }
	names := slices.Sorted(maps.Keys(c.configs))
	lean.SortStableFunc(names, func(a, b string) int { return size(b) - size(a) })
	var largest []string
	for _, name := range names[:min(len(names), 3)] {
		largest = append(largest, fmt.Sprintf("%s (%d KiB)", strings.Replace(name, "_", " key ", 1), size(name)>>10))
	}
	if largest == nil {
		return ""
	}
	return "; its largest configs come from ConfigMap " + strings.Join(largest, ", ") +
		": remove them, and mount their files from the project"
}

// notes returns all notes, with one for each object or field that was not used.
func (c *converter) notes() (out []compose.Finding) {
	for _, o := range c.selected {
		if !o.handled {
			o.note("is not converted")
		}
		unused, _ := o.unused()
		for _, f := range unused {
			f.note("is not converted")
		}
	}
	for _, o := range c.all {
		out = append(out, o.notes...)
	}
	return out
}
