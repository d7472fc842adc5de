// Command piccolo is the whole of Piccolo: the daemon of a node and the
// command line that talks to it.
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

// Set by the linker: -ldflags "-X main.version=…". buildTime is RFC 3339.
var (
	version   = "dev"
	commit    = ""
	buildTime = ""
	// releaseKeys are public keys of minisign, joined by commas.
	releaseKeys = ""
)

func main() { os.Exit(run()) }

func run() int {
	// Nobody can ask for a profile of the memory, whose table grows to 1.5 MB.
	runtime.MemProfileRate = 0
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// A second signal ends the process at once.
	context.AfterFunc(ctx, stop)
	return cli.Run(ctx, os.Args, cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}, cli.Environment{
		Lookup: os.LookupEnv, All: os.Environ,
		Build: built(),
	})
}

// built is what the linker has set, or else what Go notes in a program by itself.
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
	// `go install …@main` has no checkout to ask, but its version names the commit.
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
