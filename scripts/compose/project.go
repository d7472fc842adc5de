package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const image = "localhost/probe:1"

// owner is the user who owns a project's files, as on a Linux laptop.
const owner = 1000

// object is a YAML mapping. Files are written as JSON, which is valid YAML.
type object map[string]any

// at returns the mapping at a path, and creates it if necessary.
func (o object) at(path ...string) object {
	for _, key := range path {
		if o[key] == nil {
			o[key] = object{}
		}
		o = o[key].(object)
	}
	return o
}

func (o object) add(key string, values ...any) {
	list, _ := o[key].([]any)
	o[key] = append(list, values...)
}

func (o object) String() string {
	text, _ := json.MarshalIndent(o, "", "  ") // plain data
	return string(text)
}

// file is a file of a project. With fs.ModeSymlink, text is its target.
type file struct {
	text string
	mode fs.FileMode
}

// project is a Compose project and its files.
type project struct {
	name string
	// number is unique among the projects that run at the same time. It selects ports and subnets.
	number   int
	random   *rand.Rand
	compose  object
	services []*service
	files    map[string]file
	// editable lists the mounted files, and names those that services should resolve.
	editable, names []string
}

// service is a service that keeps running.
type service struct {
	*project
	object
	name     string
	port     int
	replicas int
	// claims holds those of its generators.
	claims []string
}

// generate returns the project for a seed. Each generator is applied to one service, unless it conflicts with all.
func generate(seed uint64, number int) *project {
	p := &project{name: fmt.Sprint("s", seed), number: number, random: rand.New(rand.NewPCG(seed, 0)), files: map[string]file{}}
	p.compose, p.names = object{"name": p.name}, []string{"plain", p.name + "-plain-1"}
	p.files[".env"] = file{"GREETING=hello\nTOKEN='to ken'\n", 0o644}
	for n, name := range []string{"plain", "a", "b_c", "d", "e"} {
		s := &service{project: p, object: p.compose.at("services", name), name: name, port: 10000 + 10*number + n, replicas: 1}
		s.object["image"], s.at("environment")["PORT"] = image, fmt.Sprint(s.port)
		p.services = append(p.services, s)
	}
	all := generators()
	p.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	// A generator that excludes many others would rarely find a service if it came late.
	slices.SortStableFunc(all, func(a, b generator) int {
		return strings.Count(b.claims, "!network") - strings.Count(a.claims, "!network")
	})
	for _, g := range all {
		for _, n := range p.random.Perm(len(p.services) - 1) {
			if s := p.services[n+1]; s.accepts(g.claims) {
				s.claims = append(s.claims, strings.Fields(g.claims)...)
				g.apply(s)
				break
			}
		}
	}
	for _, s := range p.services {
		s.at("environment")["NAMES"] = strings.Join(p.names, " ")
		if s.published() {
			s.add("ports", pick[any](p, fmt.Sprint(s.port, ":", s.port), object{"target": s.port, "published": fmt.Sprint(s.port)}))
		}
	}
	return p
}

// accepts reports whether the service can have a generator with these claims. A claim with "!" excludes all others of its name.
func (s *service) accepts(claims string) bool {
	for claim := range strings.FieldsSeq(claims) {
		name, exclusive := strings.CutPrefix(claim, "!")
		if s.has("!"+name) || exclusive && s.has(name) {
			return false
		}
	}
	return true
}

func (s *service) has(claim string) bool { return slices.Contains(s.claims, claim) }

func (s *service) published() bool { return !s.has("!network") && s.replicas == 1 }

func pick[T any](p *project, values ...T) T { return values[p.random.IntN(len(values))] }

// write brings dir up to date. It changes only the files that differ from before, and in place, as an editor does.
func (p *project) write(dir string, before map[string]file) error {
	for _, name := range slices.Sorted(maps.Keys(p.files)) {
		f, path := p.files[name], filepath.Join(dir, name)
		old, edited := before[name]
		if old == f {
			continue
		}
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		switch f.mode.Type() {
		case fs.ModeDir:
			err = errors.Join(err, os.Mkdir(path, f.mode))
		case fs.ModeSymlink:
			err = errors.Join(err, os.Symlink(f.text, path))
		default:
			when := time.Date(2020, 1, map[bool]int{false: 1, true: 2}[edited], 0, 0, 0, 0, time.UTC)
			err = errors.Join(err, os.WriteFile(path, []byte(f.text), f.mode), os.Chmod(path, f.mode), os.Chtimes(path, when, when))
		}
		for ; len(path) >= len(dir); path = filepath.Dir(path) {
			err = errors.Join(err, os.Lchown(path, owner, owner))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
