package boardcmd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/pack"
)

// releaseFlags returns the flags of the commands that install a release on a board.
func releaseFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.StringFlag{
			Name:        "release",
			Usage:       "`DIR` of a release, or a file in it",
			DefaultText: "next to this binary, then ./dist",
		},
		&ucli.StringFlag{
			Name:        "key",
			Usage:       "public `KEY` that signed the release, or a file containing it",
			DefaultText: "the built-in keys",
		},
	}
}

// openRelease opens the release selected by releaseFlags and verifies its signature.
func (a *Commands) openRelease(c *ucli.Context) (*release.Set, error) {
	keys := a.Env.Build.Keys
	if c.IsSet("key") {
		var err error
		if keys, err = release.ReadKeys(c.String("key")); err != nil {
			return nil, api.Invalidf("flag --key: %w", err)
		}
	}
	set, err := findRelease(c)
	if err != nil {
		return nil, err
	}
	if _, err := release.Verify(set.Raw, set.Signature, keys); errors.Is(err, release.ErrUntrusted) {
		return nil, api.Invalidf("%s: %w", set.Dir, err).
			WithHint("if you trust the release's publisher, pass their public key with --key")
	} else if err != nil {
		return nil, api.Invalidf("%s: %w", set.Dir, err)
	}
	return set, nil
}

// programPath returns the path of this binary. On macOS, os.Executable returns the link through which it was started.
func programPath() (string, error) {
	program, err := os.Executable()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(program)
}

// unpackedIn returns the directory of this binary if it is an unpacked tarball, and otherwise "".
func unpackedIn() string {
	program, err := programPath()
	if _, missing := os.Stat(filepath.Join(filepath.Dir(program), pack.InfoFile)); err != nil || missing != nil {
		return ""
	}
	return filepath.Dir(program)
}

// errNoRelease means that the default locations have no release.
var errNoRelease = errors.New("no release (" + release.ManifestFile + ") found")

// installRelease is like openRelease, but falls back to the unpacked tarball that contains this binary. That needs no
// signature, because the user already runs its code. The caller must call cleanup.
func (a *Commands) installRelease(c *ucli.Context) (set *release.Set, cleanup func(), err error) {
	dir := unpackedIn()
	if set, err = a.openRelease(c); !errors.Is(err, errNoRelease) || dir == "" || c.IsSet("key") {
		return set, func() {}, err
	}
	tmp, err := os.MkdirTemp("", "piccolo-release")
	if err == nil {
		set, err = pack.Repack(dir, tmp)
	}
	return set, func() { _ = os.RemoveAll(tmp) }, err
}

func findRelease(c *ucli.Context) (*release.Set, error) {
	places := []string{c.String("release")}
	if !c.IsSet("release") {
		places = []string{"dist"}
		if program, err := programPath(); err == nil {
			places = slices.Insert(places, 0, filepath.Dir(program))
		}
		if dir := unpackedIn(); dir != "" { // a tarball that was unpacked in the release's directory
			places = slices.Insert(places, 1, filepath.Dir(dir))
		}
	}
	for _, place := range places {
		set, err := release.Open(place)
		if err == nil {
			return set, nil
		}
		if c.IsSet("release") || !errors.Is(err, fs.ErrNotExist) {
			return nil, api.Invalidf("%w", err)
		}
	}
	return nil, api.Invalidf("%w in %s", errNoRelease, strings.Join(places, " or ")).
		WithHint("specify the release directory with --release, or run `make release` to build one in dist")
}
