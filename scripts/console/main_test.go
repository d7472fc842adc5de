//go:build lab && long

package console

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"piccolo.io/piccolo/node/api/deploy"
)

var (
	screenshots = flag.String("screenshots", "", "`directory` for a picture of each page that is checked")
	inProcess   = flag.Bool("inprocess", false, "run the cluster in this process, and skip what needs boards")
)

// TestMain builds the binary that the boards get, unless PICCOLO_BIN names another.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "read-upload" { // started by a master in the test's process
		if deploy.Main(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
		return
	}
	flag.Parse()
	if os.Getenv("PICCOLO_BIN") == "" && !*inProcess {
		build := exec.Command("make", "--no-print-directory", "-C", "../..", "build")
		if out, err := build.CombinedOutput(); err != nil {
			fmt.Fprintf(os.Stderr, "build piccolo: %v\n%s", err, out)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}
