package images

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/BurntSushi/toml"

	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
)

// registries is the part of Podman's registries.conf that resolves short names.
type registries struct {
	Search  []string          `toml:"unqualified-search-registries"`
	Aliases map[string]string `toml:"aliases"`
}

type configFile struct{ path, text string }

// configFiles returns registries.conf and its drop-in files. Missing files are ignored.
func configFiles(dir string) (files []configFile, _ error) {
	for _, path := range podman.RegistryFiles(dir) {
		if text, err := os.ReadFile(path); err == nil {
			files = append(files, configFile{path, string(text)})
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return files, nil
}

func readRegistries(dir string) (registries, error) {
	files, err := configFiles(dir)
	if err != nil {
		return registries{}, err
	}
	return parseRegistries(files)
}

func parseRegistries(files []configFile) (registries, error) {
	all := registries{Aliases: map[string]string{}}
	for _, f := range files {
		var one registries
		if _, err := toml.Decode(f.text, &one); err != nil {
			return all, fmt.Errorf("read %s: %w", f.path, err)
		}
		if one.Search != nil {
			all.Search = one.Search
		}
		maps.Copy(all.Aliases, one.Aliases)
	}
	return all, nil
}

// RegistryConfig is Podman's registries.conf, parsed again only after an edit. It is safe for concurrent use.
type RegistryConfig struct {
	// Dir is the directory that contains registries.conf.
	Dir string

	mu     sync.Mutex
	files  []configFile
	parsed registries
	err    error
	parses int
}

// Hosts returns the hosts that Podman contacts for an image: the mirrors, and the registry or its configured
// replacement.
func (c *RegistryConfig) Hosts(r imageref.Ref) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	files, err := configFiles(c.Dir) // modification times would miss edits on a board without a clock
	if err == nil && !slices.Equal(files, c.files) {
		podman.ForgetSources()
		c.files = files
		c.parses++
		c.parsed, c.err = parseRegistries(files)
	}
	if err != nil || c.err != nil {
		return []string{r.Host()}
	}
	name, err := c.parsed.full(r)
	if err != nil {
		return c.parsed.Search
	}
	if r.Digest != "" { // some mirrors serve only pulls by digest
		name = strings.TrimSuffix(name, ":"+r.Tag) + "@" + r.Digest
	}
	places, err := podman.CachedSources(c.Dir, name)
	if err != nil {
		return []string{r.Host()}
	}
	var out []string
	for _, place := range places {
		if at, err := imageref.Parse(place.Ref); err == nil && !slices.Contains(out, at.Host()) {
			out = append(out, at.Host())
		}
	}
	return out
}

// full qualifies a name with its registry, as Podman does.
func (c registries) full(r imageref.Ref) (string, error) {
	first, _, more := strings.Cut(r.Name, "/")
	if more && strings.ContainsAny(first, ".:") {
		return r.Tagged(), nil
	}
	if long := c.Aliases[r.Name]; long != "" {
		return long + ":" + r.Tag, nil
	}
	if len(c.Search) > 0 && c.Search[0] != "docker.io" {
		return "", fmt.Errorf("the image name has no registry, and registries.conf makes Podman search %s: "+
			"add the registry to the name", strings.Join(c.Search, ", "))
	}
	if !more {
		return "docker.io/library/" + r.Tagged(), nil
	}
	return "docker.io/" + r.Tagged(), nil
}
