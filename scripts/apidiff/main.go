package main

import (
	_ "embed"
	"flag"
	"fmt"
	"go/importer"
	"go/token"
	"io"
	"log"
	"os"
	"os/exec"
	"slices"
	"strings"
)

const (
	module        = "piccolo.io/piccolo/"
	clientPackage = module + "node/api/client"
	apiPackage    = module + "node/api"
	nodePackage   = module + "node"
)

//go:embed released.txt
var released string

func main() {
	printOnly := flag.Bool("print", false, "print the API instead of checking it")
	flag.Parse()
	log.SetFlags(0)

	current, err := listAPI()
	if err != nil {
		log.Fatalf("apidiff: %v", err)
	}
	if *printOnly {
		fmt.Println(strings.Join(current, "\n"))
		return
	}
	if lost := missing(released, current); len(lost) > 0 {
		log.Fatalf("apidiff: these declarations of the last release are gone or have changed:\n%s",
			strings.Join(lost, "\n"))
	}
}

// missing returns the lines of released that current lacks.
func missing(released string, current []string) []string {
	lines := strings.Split(strings.TrimSpace(released), "\n")
	return slices.DeleteFunc(lines, func(line string) bool { return slices.Contains(current, line) })
}

// listAPI lists the Go API of the module in the working directory. It reads the compiler's export data, which is in
// the build cache after a build.
func listAPI() ([]string, error) {
	const template = "{{.ImportPath}} {{.Export}}"
	list := exec.Command("go", "list", "-export", "-deps", "-f", template, nodePackage, clientPackage)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	exports := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[path] = file
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }
	return declarations(importer.ForCompiler(token.NewFileSet(), "gc", open))
}
