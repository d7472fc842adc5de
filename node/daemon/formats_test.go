package daemon

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

var updateFormats = flag.Bool("update-formats", false, "note new fields in testdata/formats.txt")

const (
	formatsFile   = "testdata/formats.txt"
	updateCommand = "go test ./node/daemon -run TestFormats -update-formats"
)

// keepers returns the packages whose structures are stored or sent to other nodes. Features are found automatically.
func keepers(t *testing.T) []string {
	t.Helper()
	dirs := []string{
		"../../topology", "../../store", "../../store/outbox", "../../gossip", "../agent", "../agent/fencer", "../agent/runner", "../alerting",
		"../auth", "../api/clusterbackup", "../cluster/datadir", "../cluster/planrelay", "../master",
		"../master/history", "../workload", "../workload/addressing", "../workload/backuprecord",
		"../workload/keptproject", "../workload/metrics", "../workload/streamproto", "../workload/upgradeplan",
	}
	err := filepath.WalkDir("../feature", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || !d.IsDir():
			return err
		case slices.Contains([]string{"images", "install", "testdata"}, d.Name()): // OCI documents and command output
			return filepath.SkipDir
		}
		dirs = append(dirs, path)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return dirs
}

// TestFormats: each field that is stored or sent is listed, so that the author of a new field has to consider older
// nodes. A field that a node of topology.OldestFormat lacks and must not drop is followed by the format that brought it.
func TestFormats(t *testing.T) {
	t.Parallel()
	listed, found := listedFormats(t), map[string]int{}
	for _, name := range append(jsonFields(t), protoFields()...) {
		found[name] = topology.Format
	}
	gone := map[string]int{} // by the last part, so that a renamed structure keeps its numbers
	for name, format := range listed {
		if _, ok := found[name]; !ok {
			gone[name[strings.LastIndex(name, ".")+1:]] = format
		}
	}
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(found)) {
		format, ok := listed[name]
		if !ok {
			if format, ok = gone[name[strings.LastIndex(name, ".")+1:]]; !ok {
				format = topology.Format
			}
			if !*updateFormats {
				t.Errorf("%s is new: read \"Adding a field\" in docs/dev/testing.md, then run `%s`", name, updateCommand)
			}
		}
		if format > topology.OldestFormat {
			name += " " + strconv.Itoa(format)
		}
		fmt.Fprintln(&text, name)
	}
	if *updateFormats {
		if err := os.WriteFile(formatsFile, []byte(text.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	for name := range listed {
		if _, ok := found[name]; !ok {
			t.Errorf("%s is gone: a released program may still read or send it", name)
		}
	}
}

func listedFormats(t *testing.T) map[string]int {
	t.Helper()
	text, err := os.ReadFile(formatsFile)
	if err != nil && !*updateFormats {
		t.Fatal(err)
	}
	out := map[string]int{}
	for line := range strings.Lines(string(text)) {
		name, tag, tagged := strings.Cut(strings.TrimSpace(line), " ")
		format, err := strconv.Atoi(tag)
		if tagged && err != nil {
			t.Fatalf("%s: cannot parse line %q: %v", formatsFile, line, err)
		}
		out[name] = format
	}
	return out
}

// jsonFields are package.Type.key of all structures of the keepers.
func jsonFields(t *testing.T) []string {
	t.Helper()
	var out []string
	for _, dir := range keepers(t) {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s has no files: %v", dir, err)
		}
		for _, path := range files {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if spec, ok := n.(*ast.TypeSpec); ok {
					out = append(out, keysOf(file.Name.Name+"."+spec.Name.Name, spec.Type)...)
				}
				return true
			})
		}
	}
	return out
}

func keysOf(name string, of ast.Expr) []string {
	s, ok := of.(*ast.StructType)
	if !ok {
		return nil
	}
	var out []string
	for _, f := range s.Fields.List {
		if f.Tag == nil {
			continue
		}
		key, _, _ := strings.Cut(reflect.StructTag(strings.Trim(f.Tag.Value, "`")).Get("json"), ",")
		if key != "" && key != "-" {
			out = append(out, name+"."+key)
		}
	}
	return out
}

// protoFields are those of all messages between nodes.
func protoFields() []string {
	var out []string
	for _, file := range []protoreflect.FileDescriptor{piccolov1.File_node_api_piccolov1_nodeagent_proto, piccolov1.File_node_api_piccolov1_master_proto, piccolov1.File_node_api_piccolov1_topology_proto} {
		for i := range file.Messages().Len() {
			fields := file.Messages().Get(i).Fields()
			for n := range fields.Len() {
				out = append(out, string(fields.Get(n).FullName()))
			}
		}
	}
	return out
}

// An app that uses a field with a format requires that format.
func TestNewFieldRequiresItsFormat(t *testing.T) {
	t.Parallel()
	appPackages := []string{"workload", "keptproject", "metrics"} // those that define the types in an App
	for name, format := range listedFormats(t) {
		part := strings.Split(name, ".")
		if !slices.Contains(appPackages, part[0]) || format == 0 {
			continue
		}
		app := workload.App{Services: []workload.Service{{Spec: workload.ContainerSpec{
			Mounts: []workload.Mount{{Type: workload.MountVolume, Source: "x"}}, Networks: []workload.NetworkUse{{Name: "x"}},
		}}}}
		if !use(reflect.ValueOf(&app).Elem(), part[1], part[2]) {
			continue // not of an app
		}
		if got := app.Requires().Format; got < format {
			t.Errorf("an app with %s requires format %d, want %d: it needs a line in workload/format.go, or no format in %s if it does no harm that an older node drops it", name, got, format, formatsFile)
		}
	}
}

// use gives a field of a structure somewhere in v a value, and reports whether there is one.
func use(v reflect.Value, structure, key string) bool {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			f := v.Type().Field(i)
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if v.Type().Name() == structure && name == key {
				fill(v.Field(i))
				return true
			}
			if f.IsExported() && use(v.Field(i), structure, key) {
				return true
			}
		}
	case reflect.Slice, reflect.Map, reflect.Pointer:
		before := reflect.New(v.Type()).Elem()
		before.Set(v)
		if v.Kind() == reflect.Slice && v.Len() > 0 {
			return use(v.Index(0), structure, key)
		}
		if within(v, structure, key) {
			return true
		}
		v.Set(before)
	}
	return false
}

// within is use for what v, which is empty, may have.
func within(v reflect.Value, structure, key string) bool {
	one := reflect.New(v.Type().Elem()).Elem()
	if !use(one, structure, key) {
		return false
	}
	switch v.Kind() {
	case reflect.Slice:
		v.Set(reflect.Append(v, one))
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf("x").Convert(v.Type().Key()), one)
	default:
		v.Set(one.Addr())
	}
	return true
}

// fill gives v any value but its zero.
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int32, reflect.Int64:
		v.SetInt(1)
	case reflect.Float64:
		v.SetFloat(1)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf("x").Convert(v.Type().Key()), reflect.New(v.Type().Elem()).Elem())
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Struct:
		if v.NumField() > 0 && v.Field(0).CanSet() {
			fill(v.Field(0))
		}
	}
}
