package cli

import (
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/appcmd"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestImportNeedsTheRightToExec(t *testing.T) {
	t.Parallel()
	c, large := featuretest.Start(t, func(*feature.Host) {}), []compose.Import{{Source: "./data"}}
	c.Must(appcmd.MayImport(t.Context(), c.As(auth.RoleAdmin), large))
	c.Must(appcmd.MayImport(t.Context(), c.As(auth.RoleOperator, "shop"), nil))
	c.WantError(appcmd.MayImport(t.Context(), c.As(auth.RoleOperator, "shop"), large), api.KindDenied, "lacks containers:exec")
}
