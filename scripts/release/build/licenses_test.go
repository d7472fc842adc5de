package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// program makes a program that uses one module, which has these files, and
// moves into its directory.
func program(t *testing.T, dependency map[string]string) {
	t.Helper()
	dir := t.TempDir()
	all := map[string]string{
		"go.mod": "module example.com/program\n\ngo 1.26\n\nrequire example.com/part v1.2.3\n\nreplace example.com/part => ./part\n" +
			"require golang.org/x/sys v0.1.0\nreplace golang.org/x/sys => ./sys\n",
		"sys/go.mod":    "module golang.org/x/sys\n",
		"sys/sys.go":    "package sys\n",
		"sys/LICENSE":   "The Go Authors",
		"main.go":       "package main\n\nimport _ \"example.com/part/inner\"\nimport _ \"golang.org/x/sys\"\n\nfunc main() {}\n",
		"LICENSE":       "the program's own",
		"part/go.mod":   "module example.com/part\n",
		"part/used.go":  "package part\n",
		"part/unused/x": "",

		"node/api/console/web/vendor/script.LICENSE": "a script's terms",
	}
	for name, text := range dependency {
		all["part/"+name] = text
	}
	for name, text := range all {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	t.Chdir(dir)
}

func TestLicensesAreCollectedOnlyForShippedCode(t *testing.T) {
	program(t, map[string]string{
		"inner/inner.go": "package inner\n", "inner/COPYING": "inner terms", "LICENSE-MIT.txt": "outer terms", "NOTICE": "notice",
		"unused/LICENSE": "of what is not linked in", "license.go": "package part\n",
	})
	files, err := licenses(thisMachine())
	must(t, err)
	if list := string(files["licenses/modules.txt"]); !strings.Contains(list, "\nexample.com/part v1.2.3\ngo go1.") {
		t.Errorf("modules.txt: %q", list)
	}
	delete(files, "licenses/modules.txt")
	for name, want := range map[string]string{
		"example.com/part/inner/COPYING": "inner terms", "example.com/part/LICENSE-MIT.txt": "outer terms", "example.com/part/NOTICE": "notice",
		"go/LICENSE": "The Go Authors", "golang.org/x/sys/LICENSE": "The Go Authors", "console/script/LICENSE": "a script's terms",
	} {
		if text := string(files["licenses/"+name]); text != want {
			t.Errorf("%s: %q, want %q", name, text, want)
		}
		delete(files, "licenses/"+name)
	}
	if len(files) != 0 {
		t.Errorf("there is also %q", files)
	}
}

func TestModuleWithoutLicence(t *testing.T) {
	program(t, map[string]string{"inner/inner.go": "package inner\n", "AUTHORS": "somebody"})
	_, err := licenses(thisMachine())
	refused(t, err, "example.com/part v1.2.3 has no licence")
}
