package source

import (
	"context"

	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/auth"
)

// checkUndoing refuses a commit that would undo a rollback or a scale without consent. It sets c.undone.
func (s *syncer) checkUndoing(ctx context.Context, p auth.Principal, c *commit) error {
	changesApp := func() bool {
		same, _ := s.hasDeployedFiles(ctx, c) // false after an error, so that the commit needs consent
		return !same
	}
	overrides, err := deploy.OverridesOn(ctx, s.h.Router, p, c.App.Name, changesApp)
	if err != nil {
		return err
	}
	c.undone = overrides.Undone(c.Result)
	if len(c.undone) > 0 && !c.mayUndo {
		return deploy.RefuseUndoing(c.undone, "run `piccolo deploy --from` with --yes")
	}
	return nil
}
