// Command piccolo is both the node daemon and the command-line client of Piccolo.
package main

import (
	"context"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/cli"
)

// These variables are set by the linker: -ldflags "-X main.version=…". buildTime is in RFC 3339 format.
var (
	version   = "dev"
	commit    = ""
	buildTime = ""
	// releaseKeys is a comma-separated list of minisign public keys.
	releaseKeys = ""
)

func main() { os.Exit(run()) }

func run() int {
	// Memory profiles are never served, and the profiling table grows to 1.5 MB.
	runtime.MemProfileRate = 0
	cli.ResolveLocalNames()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// Restore the default handlers, so that a second signal terminates the process. The delay lets the command remove its
	// temporary files if one interrupt arrives twice, as it does under timeout(1).
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	return cli.Run(ctx, os.Args, cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}, cli.Environment{
		Lookup: os.LookupEnv, All: os.Environ,
		Build: built(),
	})
}

// built returns the values set by the linker, falling back to the build information that Go embeds.
func built() cli.Build {
	b := cli.Build{Version: version, Commit: commit, Time: buildTime}
	if releaseKeys != "" {
		b.Keys = strings.Split(releaseKeys, ",")
	}
	info, ok := debug.ReadBuildInfo()
	if version != "dev" || !ok {
		return b
	}
	if v := info.Main.Version; v != "" && v != "(devel)" {
		b.Version = v
	}
	// `go install …@main` embeds no VCS information, but the pseudo-version contains the commit.
	if m := regexp.MustCompile(`[.-](\d{14})-([0-9a-f]{12})$`).FindStringSubmatch(b.Version); m != nil {
		if at, err := time.Parse("20060102150405", m[1]); err == nil {
			b.Time, b.Commit = at.Format(time.RFC3339), m[2]
		}
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.time":
			b.Time = s.Value
		}
	}
	return b
}
