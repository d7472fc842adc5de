// Command piccolo is both the node daemon and the command-line client of Piccolo.
package main

import (
	"context"
	_ "embed"
	"fmt"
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

// sourceVersion is the version of the release. Builds of all other commits append their commit to it; see
// docs/dev/releasing.md.
const sourceVersion = "1.1.0"

// archivedCommit begins with a commit and its Unix time if the source comes from `git archive`.
//
//go:embed scripts/release/archive.txt
var archivedCommit string

// These variables are set by the linker: -ldflags "-X main.version=…". buildTime is in RFC 3339 format.
var (
	version   = ""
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

// built returns the values set by the linker, falling back to what the source and the go command have recorded.
func built() cli.Build {
	b := cli.Build{Version: version, Commit: commit, Time: buildTime}
	if info, ok := debug.ReadBuildInfo(); ok && version == "" {
		b = builtWithoutMake(info)
	}
	if releaseKeys != "" {
		b.Keys = strings.Split(releaseKeys, ",")
	}
	return b
}

// builtWithoutMake describes a binary from `go build` or `go install`. Go does not record a commit's subject, by which
// scripts/version recognizes a release, so the version names the commit unless that is tagged.
func builtWithoutMake(info *debug.BuildInfo) cli.Build {
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	b := cli.Build{Commit: settings["vcs.revision"], Time: settings["vcs.time"]}
	if b.Commit == "" {
		b.Commit, b.Time = commitOutsideGit(info.Main.Version)
	}
	switch {
	case info.Main.Version == "v"+sourceVersion:
		b.Version = sourceVersion
	case b.Commit == "":
		b.Version = sourceVersion + "+unknown"
	case settings["vcs.modified"] == "true":
		b.Version = fmt.Sprintf("%s+%.8s.dirty", sourceVersion, b.Commit)
	default:
		b.Version = fmt.Sprintf("%s+%.8s", sourceVersion, b.Commit)
	}
	return b
}

// commitOutsideGit returns the commit and time of a source archive, or of a module's pseudo-version as in
// `go install …@main`. Both are empty for any other source.
func commitOutsideGit(moduleVersion string) (hash, committed string) {
	var seconds int64
	if _, err := fmt.Sscan(archivedCommit, &hash, &seconds); err == nil {
		return hash, time.Unix(seconds, 0).UTC().Format(time.RFC3339)
	}
	if m := regexp.MustCompile(`[.-](\d{14})-([0-9a-f]{12})$`).FindStringSubmatch(moduleVersion); m != nil {
		if at, err := time.Parse("20060102150405", m[1]); err == nil {
			return m[2], at.Format(time.RFC3339)
		}
	}
	return "", ""
}
