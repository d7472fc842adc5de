package volume

import (
	"net/http"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
)

// The server accepts the parameters that the OpenAPI document lists, so an unknown one is not in the document.
func TestRollbackWithDataHasNoDryRun(t *testing.T) {
	c := featuretest.Start(t, Serve)
	const path = "/api/v1/apps/shop/rollback-with-data?dry_run=true"
	_, err := c.As(auth.RoleAdmin).Do(t.Context(), http.MethodPost, path, DataRollbackRequest{}, nil)
	c.WantError(err, api.KindInvalid, `unknown parameter "dry_run": nothing was changed`)
}
