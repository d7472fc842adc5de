package source

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/tree"
)

// A source's digest covers the app as it was parsed, so it also changes when a new release reads the same files
// differently. That is not a commit, and must not replace the app's containers.

// hasDeployedFiles reports whether a commit has the files from which the app's desired revision was deployed.
func (s *syncer) hasDeployedFiles(ctx context.Context, c *commit) (bool, error) {
	_, desired, err := s.h.Revisions().App(c.App.Name)
	if err != nil {
		return false, err
	}
	kept, err := s.h.Revisions().Project(ctx, desired)
	if err != nil || kept == nil || c.Project == nil {
		return false, err
	}
	if !compose.WithoutUnusedVariables(*kept).Same(*c.Project) {
		return false, nil
	}
	// A kept project omits secrets, binary files and large files.
	_, files := c.WithoutFirstContents()
	notStored := func(f compose.File) bool { return !s.isStored(desired, f) }
	notDelivered := func(w compose.Writable) bool { return !isDelivered(desired, w) }
	return !slices.ContainsFunc(files, notStored) && !slices.ContainsFunc(c.Writable, notDelivered), nil
}

// isStored reports whether a revision uses a secret or config with the name and content of f.
func (s *syncer) isStored(revision workload.App, f compose.File) bool {
	return slices.ContainsFunc(fileNames(revision, f.Kind), func(name string) bool {
		stored, err := s.h.File(f.Kind, name)
		return err == nil && cmp.Or(stored.Of, stored.Name) == f.Name && bytes.Equal(stored.Content, f.Content)
	})
}

// fileNames returns the secrets or configs that a revision's containers use.
func fileNames(revision workload.App, kind workload.FileKind) (names []string) {
	for _, service := range revision.Services {
		for _, use := range service.Spec.Files(kind) {
			names = append(names, use.Name)
		}
	}
	return names
}

// isDelivered reports whether a revision names the delivery of a writable path's files, if it has any.
func isDelivered(revision workload.App, w compose.Writable) bool {
	digest := w.Files.Digest()
	hasFiles := func(m workload.Mount) bool {
		isOwn := workload.PathWithin(m.Source, workload.OwnPath(revision.Name, w.Name))
		return isOwn && tree.DigestOf(m.Delivery) == digest
	}
	mountsFiles := func(s workload.Service) bool { return slices.ContainsFunc(s.Spec.Mounts, hasFiles) }
	return digest == tree.Empty().Digest() || slices.ContainsFunc(revision.Services, mountsFiles)
}

// recordDigest replaces an app's source without a new revision.
func (s *syncer) recordDigest(ctx context.Context, call action.Call, from, next workload.Source) error {
	edit := func(r *workload.AppRecord, _ workload.Rollout) error {
		if r.Source == nil || *r.Source != from {
			return fmt.Errorf("%w: the app's source has changed", apps.ErrBusy)
		}
		r.Source = &next
		return nil
	}
	_, err := s.h.Deployer().EditApp(ctx, call.App.Name, call.Change(""), edit)
	return err
}
