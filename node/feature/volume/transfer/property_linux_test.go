package transfer

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var deliverySeeds = flag.Int("delivery.seeds", 20, "number of seeds for TestNoContentDisappearsUnasked")

// contents maps the paths of files to their contents. No two writes produce the same content.
type contents map[string]string

// String returns the files in the notation of site.
func (c contents) String() string {
	words := map[string]bool{}
	for name, content := range c {
		words[name+"="+content] = true
		if dir := filepath.Dir(name); dir != "." {
			words[dir+"/"] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(words)), " ")
}

// play is a sequence of random steps by two checkouts, the service and an administrator.
type play struct {
	*site
	random    *rand.Rand
	checkouts [2]contents
	writes    int
	// deliveries has the IDs that a rollback can choose, and restores a function for each backup or snapshot.
	deliveries []string
	restores   []func()
	// owed has the contents that must be in the path or in a listed old copy.
	owed map[string]bool
}

func pick[T any](p *play, list ...T) T { return list[p.random.IntN(len(list))] }

func (p *play) anyFile() string { return pick(p, "a", "b", "db", "d/x", "d/y", "e/x") }

func (p *play) newContent(author, name string) string {
	p.writes++
	if name == "db" {
		return fmt.Sprintf("%s%d\x00.", author, p.writes)
	}
	return fmt.Sprintf("%s%d.", author, p.writes)
}

func (p *play) live() contents {
	files := contents{}
	for word := range strings.FieldsSeq(shown(p.t, p.path)) {
		if name, content, isFile := strings.Cut(word, "="); isFile {
			files[name] = content
		}
	}
	return files
}

func (p *play) editCheckout() {
	checkout, name := pick(p, p.checkouts[:]...), p.anyFile()
	switch p.random.IntN(8) {
	case 0:
		clear(checkout)
	case 1:
		delete(checkout, name)
	case 2:
		maps.Copy(checkout, pick(p, p.checkouts[:]...))
	default:
		checkout[name] = p.newContent("project", name)
	}
}

func (p *play) serviceWrites() {
	name := p.anyFile()
	delete(p.owed, p.live()[name])
	must(p.t, os.MkdirAll(filepath.Dir(filepath.Join(p.path, name)), 0o755))
	change := pick(p, name, name+"="+p.newContent("service", name))
	p.t.Logf("the service writes %q", change)
	p.write(change)
}

func covers(paths []string, name string) bool {
	return slices.ContainsFunc(paths, func(p string) bool { return p == "." || p == name || p == filepath.Dir(name) })
}

func (p *play) deployCheckout() {
	var d Delivery
	for _, paths := range []*[]string{&d.Paths.Overwrite, &d.Paths.Keep, &d.Paths.Remove} {
		*paths = pick(p, nil, nil, nil, []string{"."}, []string{"."}, []string{"d"}, []string{p.anyFile()})
	}
	checkout := pick(p, p.checkouts[:]...)
	id, conflicts := p.prepare(checkout.String(), d)
	p.t.Logf("deploy %q with %+v: delivery %q, conflicts %q", checkout, d.Paths, id, conflicts)
	if conflicts != "" {
		return
	}
	meanwhile := pick(p, nil, nil, nil, p.serviceWrites, p.takeSnapshot)
	if meanwhile != nil {
		meanwhile()
	}
	before := p.live()
	if err := p.start(id); err != nil && meanwhile == nil {
		p.t.Fatalf("the prepared delivery failed: %v", err)
	}
	p.deliveries = append(p.deliveries, id)
	after := p.live()
	for name, content := range before {
		if after[name] == "" && !covers(d.Paths.Remove, name) {
			p.t.Fatalf("the deploy removed %s without being asked", name)
		}
		if after[name] != content && byService(content) && !covers(d.Paths.Overwrite, name) {
			p.t.Fatalf("the deploy replaced the service's %s without being asked", name)
		}
	}
	p.noteDisplaced(before)
}

func byService(content string) bool { return strings.HasPrefix(content, "service") }

// noteDisplaced owes all that has left the path, except a project's version of a file that another version has replaced.
func (p *play) noteDisplaced(before contents) {
	after := p.live()
	for name, content := range before {
		switch {
		case after[name] == content:
		case after[name] == "" || byService(content):
			p.owed[content] = true
		default:
			delete(p.owed, content)
		}
	}
}

func (p *play) rollBack() {
	id, before := pick(p, p.deliveries...), p.live()
	err := p.start(id)
	p.t.Logf("roll back to %s: %v", id, err)
	if err != nil {
		p.wantLive(before, "a failed rollback")
	}
	p.noteDisplaced(before)
}

func (p *play) wantLive(want contents, after string) {
	if got := p.live(); !maps.Equal(got, want) {
		p.t.Fatalf("files after %s = %q, want %q", after, got, want)
	}
}

func (p *play) takeBackup() {
	archive, files := p.backUp(), p.live()
	p.restores = append(p.restores, func() {
		p.t.Logf("restore the backup of %q", files)
		before := p.live()
		p.restore(archive)
		p.wantLive(files, "a restore")
		p.noteDisplaced(before)
	})
}

func (p *play) takeSnapshot() {
	archive, files, owed := p.snapshot(), p.live(), maps.Clone(p.owed)
	p.restores = append(p.restores, func() {
		p.t.Logf("restore the snapshot of %q", files)
		p.restoreSnapshot(archive)
		p.wantLive(files, "a restore")
		p.owed = maps.Clone(owed) // the later state is a snapshot of its own
	})
}

func (p *play) restoreAny() { pick(p, p.restores...)() }

func TestNoContentDisappearsUnasked(t *testing.T) {
	for seed := range *deliverySeeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			first := contents{"a": "a.", "db": "db\x00.", "d/x": "x.", "d/y": "y."}
			p := &play{
				site:      filled(t, first.String(), true),
				random:    rand.New(rand.NewPCG(uint64(seed), 0)),
				checkouts: [2]contents{first, {"a": "a."}},
				owed:      map[string]bool{},
			}
			p.deliveries = []string{p.id}
			p.takeBackup()
			steps := slices.Concat(
				slices.Repeat([]func(){p.editCheckout, p.deployCheckout}, 5),
				slices.Repeat([]func(){p.serviceWrites, p.rollBack}, 2),
				[]func(){p.takeBackup, p.restoreAny},
			)
			for range 80 {
				pick(p, steps...)()
				present := shown(t, p.path) + p.oldCopies()
				for content := range p.owed {
					if !strings.Contains(present, "="+content) {
						t.Fatalf("%q is neither in the path nor in a listed old copy", content)
					}
				}
			}
		})
	}
}
