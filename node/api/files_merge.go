package api

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
)

// merged returns the content of a file, completed with the files of in.Base if that is set.
func (s filesOf) merged(in FileContent) ([]byte, error) {
	if in.Base == "" {
		return in.Content, nil
	}
	base, err := s.FileStore.File(workload.KindSecret, in.Base)
	uploaded := slices.ContainsFunc(s.AppRecords.Revisions(in.App), func(a workload.App) bool {
		return a.Uploaded(in.Base)
	})
	// A config can be read, so it must not get the files of a secret.
	if err != nil || s.kind != workload.KindSecret || base.App != in.App || !uploaded {
		return nil, Invalidf("%s %q is not a directory of the app's project", s.kind, topology.Shorten(in.Base))
	}
	s.trying.Lock() // the archives are unpacked in memory
	defer s.trying.Unlock()
	const headerBytes = 2 << 10
	const hint = "deploy from a complete copy of the project"
	limit := int64(workload.MaxDirectoryBytes + workload.MaxDirectoryFiles*headerBytes)
	content, err := tree.Merge(base.Content, in.Content, in.Deleted, limit)
	if err != nil {
		return nil, Invalidf("cannot add the files that were not fetched: %w", err).WithHint(hint)
	}
	if len(content) > workload.MaxFileBytes {
		return nil, Invalidf("with the files that were not fetched, a directory exceeds %d KiB compressed",
			workload.MaxFileBytes>>10).WithHint(hint)
	}
	return content, nil
}
