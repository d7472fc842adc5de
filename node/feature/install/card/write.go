package card

import (
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/topology"
)

//go:embed firstboot.sh
var script string

//go:embed piccolo-firstboot.service
var unit string

const (
	tokenFile = "token"
	// reserve is the space needed in addition to the tarballs, for the small files and for writes during the first
	// boot.
	reserve = 1 << 20
)

// Join specifies how the board joins the cluster.
type Join struct {
	Token string
	// Master is the optional address to try before mDNS discovery.
	Master string
	// Name is the node name. If empty, the board uses its host name or the name under which the cluster expects it.
	Name   string
	Role   topology.Role
	Labels map[string]string
	// Expected is set if the card is an image for many boards.
	Expected bool
	// Now is the earliest time that the board accepts for its clock.
	Now time.Time
}

// Plan pairs a card with a compatible release.
type Plan struct {
	card *Card
	set  *release.Set
	// Arches lists the architectures of the tarballs to write.
	Arches []string
	// Size is the total size of those tarballs in bytes.
	Size int64
}

// Plan verifies the tarballs and checks that the card is writable and has enough space. It writes nothing. The caller
// must have verified the release's signature.
func (c *Card) Plan(set *release.Set) (*Plan, error) {
	if len(c.Arches) == 0 {
		return nil, topology.Invalidf("cannot detect the architecture of the system in %s: specify it with --arch",
			c.Dir)
	}
	p := &Plan{card: c, set: set, Arches: chooseArches(c.Arches, set.Manifest)}
	for _, arch := range p.Arches {
		if _, err := set.Check(arch); err != nil {
			return nil, topology.Invalidf("%w", err)
		}
		p.Size += set.Manifest.Tarballs[arch].Size
	}
	if err := unix.Access(c.Dir, unix.W_OK); errors.Is(err, unix.EROFS) {
		return nil, topology.Invalidf("%s is read-only: check the lock switch of the card or its adapter, "+
			"and mount it again", c.Dir)
	} else if err != nil {
		return nil, topology.Invalidf("cannot write to %s: %w: mount it as this user", c.Dir, err)
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(c.Dir, &disk); err != nil {
		return nil, fmt.Errorf("get the free space of %s: %w", c.Dir, err)
	}
	free := int64(disk.Bavail) * int64(disk.Bsize)
	for _, path := range c.tarballs() {
		if info, err := os.Stat(path); err == nil {
			free += info.Size()
		}
	}
	if need := p.Size + reserve; free < need && disk.Blocks > 0 { // some FUSE drivers report no size
		return nil, topology.Invalidf("not enough space in %s: %.1f MiB free, %.1f MiB needed",
			c.Dir, float64(free)/(1<<20), float64(need)/(1<<20))
	}
	return p, nil
}

// chooseArches returns the wanted architectures that the release has. If there are none, it returns the preferred one,
// so that the caller's check reports it as missing.
func chooseArches(wanted []string, m release.Manifest) []string {
	missing := func(arch string) bool { return m.Tarballs[arch].File == "" }
	if have := slices.DeleteFunc(slices.Clone(wanted), missing); len(have) > 0 {
		return have
	}
	if wanted[0] == "armv7" && !missing("armv6") {
		return []string{"armv6"} // slower, but compatible
	}
	return wanted[:1]
}

// tarballs returns the paths of the tarballs written by an earlier run.
func (c *Card) tarballs() []string {
	var paths []string
	entries, _ := os.ReadDir(filepath.Join(c.Dir, Folder))
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".tar.gz") {
			paths = append(paths, filepath.Join(c.Dir, Folder, e.Name()))
		}
	}
	return paths
}

// Token returns the token that an earlier run wrote to the card, or "" if there is none.
func (c *Card) Token() string {
	text, _ := readText(filepath.Join(c.Dir, Folder, tokenFile))
	return strings.TrimSpace(text)
}

// Write prepares the card. It edits the system's files last, so a card that is removed too early boots as before.
func (p *Plan) Write(j Join) error {
	folder := filepath.Join(p.card.Dir, Folder)
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return err
	}
	for _, path := range append(p.card.tarballs(), filepath.Join(p.card.Dir, StatusFile)) {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	var sums strings.Builder
	for _, arch := range p.Arches {
		t := p.set.Manifest.Tarballs[arch]
		if err := copyFile(filepath.Join(folder, arch+".tar.gz"), filepath.Join(p.set.Dir, t.File)); err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%s  %s.tar.gz\n", strings.TrimPrefix(t.Digest, "sha256:"), arch)
	}
	own := map[string]string{
		"SHA256SUMS":        sums.String(),
		"settings.txt":      p.settings(j),
		scriptFile:          script,
		Folder + ".service": unit,
		tokenFile:           j.Token + "\n",
	}
	if err := writeTexts(folder, own); err != nil {
		return err
	}
	return writeTexts(p.card.Dir, p.card.edits)
}

// settings returns the content of settings.txt, one value per line. Names, labels and addresses contain no newlines.
func (p *Plan) settings(j Join) string {
	var out strings.Builder
	add := func(key, value string) {
		if value != "" {
			fmt.Fprintf(&out, "%s=%s\n", key, value)
		}
	}
	add("version", p.set.Manifest.Version)
	add("written", fmt.Sprint(max(j.Now.Unix(), p.set.Manifest.Time.Unix())))
	add("expected", fmt.Sprint(j.Expected))
	add("master", j.Master)
	add("name", j.Name)
	add("role", string(j.Role))
	for _, key := range slices.Sorted(maps.Keys(j.Labels)) {
		add("label", key+"="+j.Labels[key])
	}
	for _, arch := range p.Arches {
		add("arch", arch)
	}
	return out.String()
}

func writeTexts(dir string, files map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		mode := fs.FileMode(0o644)
		if name == tokenFile {
			mode = 0o600
		} else if strings.HasSuffix(name, ".sh") {
			mode = 0o755
		}
		if err := replaceFile(filepath.Join(dir, name), strings.NewReader(files[name]), mode); err != nil {
			return err
		}
	}
	if d, err := os.Open(dir); err == nil { // not every FAT driver can sync a directory
		_ = d.Sync()
		return d.Close()
	}
	return nil
}

func copyFile(to, from string) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	return replaceFile(to, f, 0o644)
}

// replaceFile replaces a file atomically. Unlike renameio it does not call chmod, which FAT rejects.
func replaceFile(path string, content io.Reader, mode fs.FileMode) error {
	temporary := path + ".piccolo-new"
	f, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(temporary, path)
	}
	if err != nil {
		_ = os.Remove(temporary)
	}
	return err
}
