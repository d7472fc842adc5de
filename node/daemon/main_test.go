package daemon

import (
	"context"
	"os"
	"testing"

	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/store/storetest"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "read-upload" { // started by a test's master
		if deploy.Main(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
		return
	}
	storetest.Main(m)
}
