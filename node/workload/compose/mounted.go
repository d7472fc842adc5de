package compose

import (
	"cmp"
	"maps"
	"path"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// MountedPath is a file or directory of the project that a service gets through a bind mount or as a config.
type MountedPath struct {
	Service string
	// Path is relative to the project directory, and Target is its path in the container.
	Path, Target string
	// Shared marks a config with a custom name, which changes without a change of the app.
	Shared bool
}

func (p *project) mountedPaths() (all []MountedPath) {
	for _, name := range slices.Sorted(maps.Keys(p.compose.Services)) {
		service := clusterName(name)
		for _, volume := range p.compose.Services[name].Volumes {
			if rel := p.relative(clean(volume.Source)); volume.Type == types.VolumeTypeBind && rel != "" {
				all = append(all, MountedPath{Service: service, Path: rel, Target: path.Clean(volume.Target)})
			}
		}
		for _, use := range p.compose.Services[name].Configs {
			config := p.compose.Configs[use.Source]
			if rel := p.relative(config.File); config.File != "" && rel != "" {
				all = append(all, MountedPath{
					Service: service,
					Path:    rel,
					Target:  path.Join("/", cmp.Or(use.Target, use.Source)),
					Shared:  config.Name != p.compose.Name+"_"+use.Source,
				})
			}
		}
	}
	return all
}
