package node

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const module = "piccolo.io/piccolo"

// base lists the top-level packages that node builds on. Each imports nothing
// from this module except topology, topology/lean and its own subpackages.
var base = []string{"topology", "store", "gossip", "podman", "readiness"}

// layers lists the layers of node/ from top to bottom. A package may import only
// its own layer, later layers and base. The layer "node" is that package alone.
var layers = []string{
	"node/cli", "node", "node/daemon", "node/feature", "node/network", "node/cluster",
	"node/master", "node/api", "node/agent", "node/pki", "node/auth", "node/alerting", "node/host", "node/workload",
}

// forbidden lists the direct or indirect imports that the layer order allows but
// the design does not. A path includes its subpackages.
var forbidden = []struct {
	from string
	to   []string
	why  string
}{
	{"node/workload", []string{"store", "gossip", "podman", "readiness"}, "workload is pure"},
	{"node/agent", []string{"node/workload/placement", "node/workload/compose"}, "an agent only applies its plan"},
	{"node/master", []string{"node/agent"}, "the daemon connects master and agent"},
	{"node/api", []string{"node/agent"}, "clients import the API and must not link the agent"},
	{"node/cli/internal/kit", []string{"node/daemon"}, "only the commands that act on a board run the daemon"},
	{"node/cli/internal/daemonlog", []string{"store", "podman"}, "its test binary stays small"},
}

// owners lists, for each library, the only directories that may import it.
var owners = []struct {
	library string
	dirs    []string
}{
	{"go.etcd.io/", []string{"store"}},
	{"github.com/hashicorp/memberlist", []string{"gossip"}},
	{"github.com/containers/podman", []string{"podman"}},
	{"go.podman.io/", []string{"podman"}},
	{"github.com/coder/websocket", []string{"node/api/rest"}},
	{"github.com/urfave/", []string{"node/cli"}},
	{"google.golang.org/grpc", []string{"node/api/rpc", "node/api/client", "node/api/piccolov1", "node/api/internal/codec", "store", "scripts/bench"}}, // simulated subs
	{"github.com/google/go-containerregistry", []string{"node/feature/images", "scripts/chaos/life"}},
	{"github.com/BurntSushi/toml", []string{"node/feature/images", "podman"}},
	{"github.com/expr-lang/expr", []string{"node/workload/rule"}},
	{"github.com/robfig/cron", []string{"node/workload/rule"}},
	{"github.com/eclipse/paho", []string{"node/feature/rules/signal"}},
	{"github.com/wneessen/go-mail", []string{"node/alerting/channel"}},
	{"aead.dev/minisign", []string{"node/host/release", "scripts/release", "scripts/chaos/life"}},
	{"filippo.io/age", []string{"node/api/clusterbackup"}},
	{"github.com/aws/", []string{"node/feature/volume/target"}},
	{"github.com/pkg/sftp", []string{"node/feature/volume/target"}},
	{"github.com/compose-spec/compose-go", []string{"node/workload/compose"}},
	{"go.yaml.in/yaml/v3", nil}, // compose-go uses v4
	{"golang.org/x/text/encoding", []string{"topology/textfile"}},
	{"github.com/shirou/gopsutil", []string{"readiness", "node/agent", "node/host/machine"}},
	{"github.com/chromedp/", []string{"scripts/bench"}}, // for tests and benchmarks only
	{"github.com/vishvananda/", []string{"node/host/netmon", "node/network"}},
}

// The two lists below are the core, which is wired by hand. They may only shrink: see "What is core" in
// docs/dev/architecture.md.
const (
	// coreOptions lists the fields of api.Options.
	coreOptions = `Addresses Administration AppRecords AppStatus Audit Backups Blobs Enrolment EventHistory Figures FileStore
		Fingerprint Freshness HeldBundles HostVolumes ImageIndex Knowledge LocalWork Logger MasterAddress Masters Networking Now
		Plans Recorder Recovery Self Sessions StreamHub Streams Tokens UsageHistory`
	// corePackages lists the packages below node/master.
	corePackages = "acme addresses apps certs history loop membership mirror monitor records sessions usage validate"
)

// topLevel lists the entries allowed in the module root, besides build output.
var topLevel = []string{
	".ci", ".git", ".gitattributes", ".gitignore", "LICENSE", "Makefile", "README.md", "docs", "go.mod", "go.sum", "gossip", "main.go", "node", "podman",
	"readiness", "scripts", "store", "testdata", "topology",
}

var built = []string{"bin", "dist", ".lab", "bench.json"}

const (
	maxLines   = 800 // per file
	maxEntries = 15  // in node/
)

// source is one Go file of the module.
type source struct {
	name    string // slash-separated, relative to the module root
	dir     string // "." for the root
	test    bool
	lines   int
	files   *token.FileSet
	file    *ast.File
	imports []string
}

// sources returns every Go file of the module, regardless of build tags.
func sources(t *testing.T) []source {
	t.Helper()
	all, err := parsed()
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 100 {
		t.Fatalf("found only %d Go files: the parent directory must be the module root", len(all))
	}
	return all
}

var parsed = sync.OnceValues(parse)

func parse() ([]source, error) {
	var out []source
	err := filepath.WalkDir("..", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == "testdata" || d.Name() == ".git" || slices.Contains(built, d.Name())) {
			return filepath.SkipDir
		}
		if d.IsDir() || filepath.Ext(name) != ".go" {
			return nil
		}
		b, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		files := token.NewFileSet()
		f, err := parser.ParseFile(files, name, b, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		s := source{name: strings.TrimPrefix(filepath.ToSlash(name), "../"), files: files, file: f, lines: strings.Count(string(b), "\n")}
		s.dir, s.test = path.Dir(s.name), strings.HasSuffix(name, "_test.go")
		for _, spec := range f.Imports {
			to, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			s.imports = append(s.imports, to)
		}
		out = append(out, s)
		return nil
	})
	return out, err
}

// below reports whether path p is folder or lies inside it.
func below(p, folder string) bool { return p == folder || strings.HasPrefix(p, folder+"/") }

func belowAny(p string, folders []string) bool {
	return slices.ContainsFunc(folders, func(folder string) bool { return below(p, folder) })
}

// forTests reports whether a package exists only to support tests.
func forTests(dir string) bool { return strings.HasSuffix(dir, "test") }

// inner returns the directory of an imported package, and whether it belongs to this module.
func inner(to string) (string, bool) {
	if to == module {
		return ".", true
	}
	return strings.CutPrefix(to, module+"/")
}

// graph returns the imports between this module's packages, excluding test files.
func graph(all []source) map[string]map[string]bool {
	g := map[string]map[string]bool{}
	for _, s := range all {
		if s.test {
			continue
		}
		if g[s.dir] == nil {
			g[s.dir] = map[string]bool{}
		}
		for _, to := range s.imports {
			if dir, ok := inner(to); ok {
				g[s.dir][dir] = true
			}
		}
	}
	return g
}

// deps returns a package's transitive dependencies, each with an import chain that reaches it.
func deps(g map[string]map[string]bool, from string) map[string]string {
	chain, todo := map[string]string{from: from}, []string{from}
	for len(todo) > 0 {
		dir := todo[0]
		todo = todo[1:]
		for _, next := range slices.Sorted(maps.Keys(g[dir])) {
			if _, seen := chain[next]; !seen {
				chain[next] = chain[dir] + " → " + next
				todo = append(todo, next)
			}
		}
	}
	return chain
}

// layer returns a package's index in layers, or -1 if it has none.
func layer(dir string) int {
	return slices.IndexFunc(layers, func(l string) bool { return dir == l || l != "node" && below(dir, l) })
}

// violation returns the rule that a direct import breaks, or "" if it is allowed.
func violation(from, to string) string {
	top, _, _ := strings.Cut(from, "/")
	switch {
	case forTests(to) && !forTests(from):
		return "only tests may import it"
	case from == "." && to != "node/cli":
		return "main imports only node/cli"
	case from != "." && !below(from, "node/cli") && below(to, "node/cli"):
		return "only main imports node/cli"
	case from == "." || top == "scripts":
		return ""
	case below(to, "scripts"):
		return "only scripts may import it"
	case top != "node" && !below(to, top) && !below(to, "topology"):
		return "a base package imports only topology"
	case top == "node" && !belowAny(to, base) && layer(to) < layer(from) && !forTests(from):
		return "a layer imports only the layers after it"
	}
	return ""
}

func TestImportsRespectLayers(t *testing.T) {
	all := sources(t)
	for _, s := range all {
		if s.test {
			continue
		}
		if below(s.dir, "node") && layer(s.dir) < 0 {
			t.Errorf("%s belongs to no layer", s.name)
		}
		for _, to := range s.imports {
			if dir, ours := inner(to); ours && violation(s.dir, dir) != "" {
				t.Errorf("%s imports %s: %s", s.name, dir, violation(s.dir, dir))
			}
			if s.dir == "topology" && strings.Contains(to, ".") {
				t.Errorf("%s imports %s: topology imports only the standard library", s.name, to)
			}
		}
	}
	g := graph(all)
	for _, rule := range forbidden {
		for _, dir := range slices.Sorted(maps.Keys(g)) {
			if !below(dir, rule.from) || forTests(dir) {
				continue
			}
			for to, chain := range deps(g, dir) {
				if belowAny(to, rule.to) {
					t.Errorf("%s: %s", chain, rule.why)
				}
			}
		}
	}
}

func TestLibrariesAreImportedOnlyByTheirOwners(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || forTests(s.dir) {
			continue
		}
		for _, to := range s.imports {
			for _, o := range owners {
				owned := belowAny(s.dir, o.dirs)
				if strings.HasPrefix(to, o.library) && !owned {
					t.Errorf("%s imports %s, which only %v may import", s.name, to, o.dirs)
				}
			}
		}
	}
}

func TestOnlyTextfileRemovesByteOrderMarks(t *testing.T) {
	for _, s := range sources(t) {
		editsInPlace := s.dir == "node/workload/envfile" // it keeps the mark, like every other byte
		if s.test || editsInPlace {
			continue
		}
		for n := range ast.Preorder(s.file) {
			literal, ok := n.(*ast.BasicLit)
			if !ok {
				continue
			}
			if text, _ := strconv.Unquote(literal.Value); strings.Contains(text, "\ufeff") {
				t.Errorf("%s handles a byte order mark: use textfile.Decode", s.files.Position(literal.Pos()))
			}
		}
	}
}

// TestClientLinksNoEtcd keeps programs that use the API small.
func TestClientLinksNoEtcd(t *testing.T) {
	all := sources(t)
	linked := deps(graph(all), "node/api/client")
	for _, s := range all {
		etcd := slices.ContainsFunc(s.imports, func(to string) bool { return below(to, "go.etcd.io") })
		if chain, ok := linked[s.dir]; ok && etcd && !s.test {
			t.Fatalf("%s imports etcd: use store/storeerr for the store's errors", chain)
		}
	}
}

func TestPackagesFollowLayoutRules(t *testing.T) {
	all := sources(t)
	documented := map[string]bool{}
	for _, s := range all {
		docFile := path.Base(s.name) == "doc.go" || path.Base(s.name) == "main.go" && (s.dir == "." || below(s.dir, "docs/examples")) || s.name == "node/node.go"
		if doc := s.file.Doc; doc != nil && docFile && len(doc.Text()) > 20 {
			documented[s.dir] = true
		}
	}
	for _, s := range all {
		if name := strings.TrimSuffix(s.file.Name.Name, "_test"); slices.Contains([]string{"util", "utils", "common", "helper", "helpers", "types", "misc"}, name) {
			t.Errorf("%s: package name %s is too generic", s.name, name)
		}
		if !documented[s.dir] && !s.test {
			t.Errorf("%s has no doc.go with a package comment", s.dir)
			documented[s.dir] = true // report each package once
		}
		if ast.IsGenerated(s.file) {
			continue
		}
		if s.lines > maxLines {
			t.Errorf("%s has %d lines, more than %d", s.name, s.lines, maxLines)
		}
		for _, d := range s.file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			if f.Recv == nil && f.Name.Name == "init" {
				t.Errorf("%s has an init function", s.name)
			}
		}
	}
}

// TestPurePackagesUseNoConcurrency checks that the packages tested without the race detector use no
// goroutines or locks.
func TestPurePackagesUseNoConcurrency(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || s.dir != "topology" && !below(s.dir, "node/workload") {
			continue
		}
		if slices.Contains(s.imports, "sync") || slices.Contains(s.imports, "sync/atomic") {
			t.Errorf("%s imports sync", s.name)
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if _, starts := n.(*ast.GoStmt); starts {
				t.Errorf("%s starts a goroutine", s.name)
			}
			return true
		})
	}
}

// TestPatternsCompile compiles the regular expressions that the program compiles on first use.
func TestPatternsCompile(t *testing.T) {
	all, found := sources(t), 0
	var constant func(dir string, e ast.Expr) string
	constant = func(dir string, e ast.Expr) string {
		switch e := e.(type) {
		case *ast.BasicLit:
			text, _ := strconv.Unquote(e.Value)
			return text
		case *ast.BinaryExpr:
			return constant(dir, e.X) + constant(dir, e.Y)
		case *ast.Ident:
			for _, s := range all {
				if s.dir != dir {
					continue
				}
				for n := range ast.Preorder(s.file) {
					if v, ok := n.(*ast.ValueSpec); ok && v.Names[0].Name == e.Name && v.Values != nil {
						return constant(dir, v.Values[0])
					}
				}
			}
		}
		t.Errorf("%s: pattern %s is not a constant of the package", dir, types.ExprString(e))
		return ""
	}
	for _, s := range all {
		if !slices.Contains(s.imports, module+"/topology/lean") {
			continue
		}
		for n := range ast.Preorder(s.file) {
			if call, ok := n.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "lean.Regexp" {
				found++
				if _, err := regexp.Compile(constant(s.dir, call.Args[0])); err != nil {
					t.Errorf("%s: %v", s.files.Position(call.Pos()), err)
				}
			}
		}
	}
	if found == 0 {
		t.Error("found no pattern")
	}
}

func TestCoreOnlyShrinks(t *testing.T) {
	options, packages := map[string]bool{}, map[string]bool{}
	for _, s := range sources(t) {
		if name, ok := strings.CutPrefix(s.dir, "node/master/"); ok {
			packages[name] = true
		}
		if s.dir == "node/api" && !s.test {
			for _, name := range fieldsOf(s.file, "Options") {
				options[name] = true
			}
		}
	}
	compare := func(where string, found map[string]bool, list string) {
		for name := range strings.FieldsSeq(list) {
			if !found[name] {
				t.Errorf("%s no longer has %s: remove it from the list", where, name)
			}
			delete(found, name)
		}
		for name := range found {
			t.Errorf("%s has gained %s: add a new capability as a package in node/feature", where, name)
		}
	}
	compare("api.Options", options, coreOptions)
	compare("node/master", packages, corePackages)
}

// fieldsOf returns the names of the fields of a struct type, if the file declares it.
func fieldsOf(file *ast.File, structName string) (names []string) {
	for n := range ast.Preorder(file) {
		if spec, ok := n.(*ast.TypeSpec); ok && spec.Name.Name == structName {
			for _, field := range spec.Type.(*ast.StructType).Fields.List {
				if field.Names == nil {
					names = append(names, "an embedded field")
				}
				for _, name := range field.Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}

func TestRepositoryRootHasOnlyListedEntries(t *testing.T) {
	entries, err := os.ReadDir("..")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if !slices.Contains(topLevel, e.Name()) && !slices.Contains(built, e.Name()) {
			t.Errorf("%s does not belong in the root: add a new capability as a package in node/feature", e.Name())
		}
	}
}

func TestNodeDirectoryStaysWithinEntryLimit(t *testing.T) {
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	if len(entries) > maxEntries {
		t.Errorf("node/ has %d entries, more than %d: add a new capability as a package in node/feature", len(entries), maxEntries)
	}
}

// TestRulesRejectForbiddenImports checks that the rules reject bad imports.
func TestRulesRejectForbiddenImports(t *testing.T) {
	g := map[string]map[string]bool{"store": {"node/auth": true}, "node/auth": {"gossip": true}}
	if chain := deps(g, "store")["gossip"]; chain != "store → node/auth → gossip" {
		t.Errorf("deps misses an indirect import: %q", chain)
	}
	for _, bad := range [][2]string{
		{"node/agent/runner", "node/master"}, {"node/api", "node/master/apps"}, {"node/daemon", "node"},
		{"node/workload", "node/host/wake"}, {"store", "gossip"}, {"store/cache", "node/auth"}, {".", "node"},
		{"scripts/lab", "node/cli"}, {"node/cli", "scripts/lab"}, {"node/master", "store/storetest"},
	} {
		if violation(bad[0], bad[1]) == "" {
			t.Errorf("no rule prevents %s from importing %s", bad[0], bad[1])
		}
	}
	if !below("node/api/rest", "node/api") || below("node/apis", "node/api") {
		t.Error("below does not respect path boundaries")
	}
}

// readsWording lists the code, besides files named legacy.go, that may match the wording of a message.
var readsWording = []string{
	// Adapters for software whose errors have no codes.
	"podman", "node/api/errors.go", "node/feature/install/provision/shell.go", "node/feature/logship/sinks.go",
	"node/workload/compose/refused.go", "node/workload/compose/sources.go", "node/workload/rule/expression.go",
	// A revision records why it was created only in words, in release 1.0 too.
	"node/api/deploy/reasons.go",
	// These only avoid repetition in what is displayed, and look for no particular words.
	"node/alerting/message.go", "node/cli/internal/daemonlog/loglimit.go", "node/workload/compose/finding.go",
}

// readsErrors lists the further code that may search the text of an error, which comes from a library or the system.
var readsErrors = []string{
	"node/agent/hostpath/guard.go", "node/cluster/masterconn/links.go", "node/feature/volume/transfer/jobs_linux.go",
	"node/network/kernel.go", "node/workload/rule/schedule.go", "store/call.go",
	// This only removes the text of a sentinel from what is displayed.
	"node/cli/internal/kit/errors.go",
}

var (
	proseName      = regexp.MustCompile(`^(\w*Reason|Message|Down|Stalled|Plain|reason|message|why)$`)
	stringsMatcher = regexp.MustCompile(`^(Contains|HasPrefix|HasSuffix|Cut|Index|LastIndex|Fields|Split|Count|EqualFold)`)
	stringsRemover = regexp.MustCompile(`^strings\.(Replace|TrimPrefix|TrimSuffix)`)
	regexpMatcher  = regexp.MustCompile(`^(Match|Find|ReplaceAll)\w*String`)
)

// wordingMatches returns the calls that search a message or reason, or a variable that is a copy of one, and those
// that cut one out of another text. With errorsToo, the text of an error counts as a message.
func wordingMatches(root ast.Node, errorsToo bool) (calls []*ast.CallExpr) {
	copies := map[string]bool{}
	var prose func(ast.Expr) bool
	prose = func(e ast.Expr) bool {
		switch e := e.(type) {
		case *ast.Ident:
			return proseName.MatchString(e.Name) || copies[e.Name]
		case *ast.SelectorExpr:
			return proseName.MatchString(e.Sel.Name)
		case *ast.BinaryExpr:
			return prose(e.X) || prose(e.Y)
		case *ast.CallExpr:
			if f, ok := e.Fun.(*ast.SelectorExpr); ok && f.Sel.Name == "Error" && len(e.Args) == 0 {
				return errorsToo
			}
			return len(e.Args) == 1 && prose(e.Args[0])
		}
		return false
	}
	ast.Inspect(root, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			clear(copies)
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				if name, ok := n.Lhs[i].(*ast.Ident); ok && prose(value) {
					copies[name.Name] = true
				}
			}
		case *ast.CallExpr:
			if len(n.Args) > 1 && prose(n.Args[1]) && stringsRemover.MatchString(types.ExprString(n.Fun)) {
				calls = append(calls, n)
			}
			if f, ok := n.Fun.(*ast.SelectorExpr); ok && slices.ContainsFunc(n.Args, prose) {
				from, _ := f.X.(*ast.Ident)
				if from.String() == "strings" && stringsMatcher.MatchString(f.Sel.Name) || regexpMatcher.MatchString(f.Sel.Name) {
					calls = append(calls, n)
				}
			}
		}
		return true
	})
	return calls
}

func TestDecisionsUseFields(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || forTests(s.dir) || below(s.dir, "scripts") || path.Base(s.name) == "legacy.go" || belowAny(s.name, readsWording) {
			continue
		}
		for _, call := range wordingMatches(s.file, !belowAny(s.name, readsErrors)) {
			t.Errorf("%s depends on a message's wording: use a field, such as a workload.ReasonCode", s.files.Position(call.Pos()))
		}
	}
	for code, want := range map[string]int{
		`strings.HasPrefix(app.Reason, "update ")`:               1,
		`strings.Contains(strings.ToLower(s.ModeReason), "use")`: 1,
		`func() { m := e.Message; pattern.FindString(m) }`:       1,
		`strings.Contains(a.err.Error(), busy)`:                  1,
		`strings.TrimSuffix(summary, ": "+i.Reason)`:             1,
		`strings.Contains(app.Name, "-")`:                        0,
	} {
		e, err := parser.ParseExpr(code)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(wordingMatches(e, true)); got != want {
			t.Errorf("%s: got %d matches, want %d", code, got, want)
		}
	}
}

// TestTransactionsAreArguments keeps everything but the audit entry out of contexts, and features away from the raw store.
func TestTransactionsAreArguments(t *testing.T) {
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				switch name := types.ExprString(n.Fun); {
				case name == "context.WithValue" && belowAny(s.dir, []string{"node/master", "store"}) && s.name != "store/intercept.go":
					t.Errorf("%s passes a value in a context: use an argument", s.name)
				case name == "store.WithInterceptor" && types.ExprString(n.Args[1]) != "nil" && s.dir != "node/master/history":
					t.Errorf("%s installs an interceptor, which replaces the audit entry: use store.WithOps", s.name)
				}
			case *ast.SelectorExpr:
				if below(s.dir, "node/feature") && (n.Sel.Name == "Collection" || n.Sel.Name == "NewCollection") {
					t.Errorf("%s uses a store collection, which enforces no format or limit: use feature.Open", s.name)
				}
			}
			return true
		})
	}
}

// A node powers its machine off through the function Launch of its options. If only the daemon's command sets that to
// the real one, no node that a test runs in its own process can switch off the machine with the tests.
func TestOnlyTheDaemonCommandCanPowerOff(t *testing.T) {
	const command, feature = "node/cli/internal/boardcmd/daemon.go", "node/feature/reboot/"
	for _, s := range sources(t) {
		for n := range ast.Preorder(s.file) {
			switch n := n.(type) {
			case *ast.SelectorExpr:
				pkg, _ := n.X.(*ast.Ident)
				if pkg != nil && pkg.Name == "unit" && n.Sel.Name == "Launch" && s.name != command {
					t.Errorf("%s uses unit.Launch: only %s may", s.files.Position(n.Pos()), command)
				}
			case *ast.BasicLit:
				text, _ := strconv.Unquote(n.Value)
				product := !s.test && !below(s.dir, "scripts")
				if text == "poweroff" && product && !strings.HasPrefix(s.name, feature) {
					t.Errorf("%s powers off: only %s may", s.files.Position(n.Pos()), feature)
				}
			}
		}
	}
}
