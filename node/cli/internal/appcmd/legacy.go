package appcmd

import (
	"context"
	"os"
	"slices"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// This file reads the records of earlier formats.

// deployedFromHere reports whether o's files, which COMPOSE_FILE places in another directory, were deployed with the
// working directory as the project directory, as releases up to format 3 did. That app must keep its name and its data.
func deployedFromHere(ctx context.Context, conn *client.HTTP, o compose.Options, read compose.Result) bool {
	if here, _ := os.Getwd(); o.Dir != "" || len(o.Files) > 0 || read.Dir == here {
		return false
	}
	o.Dir = "."
	o.Stdin = nil
	old, err := compose.Identify(o)
	if err != nil || read.App.Name != "" && kit.HasApp(ctx, conn, read.App.Name) {
		return false
	}
	app, err := conn.App(ctx, old.App)
	return err == nil && !slices.ContainsFunc(app.Value.Spec.Services, func(s workload.Service) bool {
		return old.Services[s.Name] == ""
	})
}
