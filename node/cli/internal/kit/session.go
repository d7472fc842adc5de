package kit

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/storage"
)

// Streams holds the standard streams of a command. Color and progress output are enabled when Out and Err are
// terminals.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// Build describes the build of this binary.
type Build struct {
	// Version is that of a release, such as "1.2.0", or of a later commit, such as "1.2.0+0123abcd".
	Version string
	// Commit is the source revision, or empty if unknown.
	Commit string
	// Time is the commit time in RFC 3339 format. It is the lower bound for every clock reading.
	Time string
	// Keys are the public keys that this binary trusts to sign releases.
	Keys []string
}

// Environment holds the inputs of a command other than its arguments.
type Environment struct {
	// Lookup reads an environment variable. If Lookup is nil, the environment is empty.
	Lookup func(name string) (string, bool)
	// All returns the environment as NAME=VALUE pairs, for interpolation in Compose files. If All is nil, the
	// environment is empty.
	All   func() []string
	Build Build
}

// Session holds the state that all commands of one invocation share.
type Session struct {
	Streams Streams
	Env     Environment
	// Settings is resolved just before the command's action runs.
	Settings settings.Values
	// Project is set for the commands that use one.
	Project project
	// Remote is set by Dial if the server is another machine.
	Remote bool
	// Dialed is set by Dial.
	Dialed Target
	// IsRoot reports whether the user is root.
	IsRoot func() bool
	// IsTerminal reports whether a stream is a terminal.
	IsTerminal func(stream any) bool
	// Now returns the current time. After Connect, it follows the server's clock.
	Now func() time.Time

	// context is the name of the context that Dial selected, if any.
	context string
	// pinned is the fingerprint of the CA that a remote server must have.
	pinned string
	// waiting is nil unless Streams.Err is a terminal.
	waiting *waitingLine
}

// NewSession returns a session whose settings are not resolved yet.
func NewSession(s Streams, env Environment) *Session {
	if env.All == nil {
		env.All = func() []string { return nil }
	}
	if env.Lookup == nil {
		env.Lookup = func(string) (string, bool) { return "", false }
	}
	a := &Session{
		Streams:    s,
		Env:        env,
		Settings:   settings.Values{},
		IsRoot:     func() bool { return os.Geteuid() == 0 },
		IsTerminal: display.IsTerminal,
		Now:        time.Now,
	}
	if display.IsTerminal(s.Err) {
		a.waiting = &waitingLine{terminal: s.Err}
	}
	return a
}

// NodeOptions returns the node's options without the daemon-only ones.
func (a *Session) NodeOptions() config.Options {
	o := a.Settings.Options()
	o.Version = a.Env.Build.Version
	o.BuildTime = a.buildTime()
	o.ReleaseKeys = a.Env.Build.Keys
	return o
}

// NodeKeyFile returns the path at which `piccolo init` saves the recovery key, or "" if this machine is not a node.
func (a *Session) NodeKeyFile() string {
	dir := a.NodeOptions().WithDefaults().DataDir
	if _, err := datadir.ReadMembership(dir); errors.Is(err, datadir.ErrNotMember) {
		return ""
	}
	return filepath.Join(dir, datadir.RecoveryKeyFile)
}

// buildTime returns the build time of the binary, or the zero time if it is unknown.
func (a *Session) buildTime() time.Time {
	t, _ := time.Parse(time.RFC3339, a.Env.Build.Time)
	return t
}

// StorageAbsent returns an error if this machine waits for the disk that holds its data directory.
func (a *Session) StorageAbsent() error {
	return storage.Absent(a.NodeOptions().WithDefaults().DataDir)
}
