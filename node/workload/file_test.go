package workload_test

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// Each use of a secret or config gets the version that the masters store.
func TestWithFilesSetsStoredVersions(t *testing.T) {
	app := workload.App{Services: []workload.Service{{Name: "db", Spec: workload.ContainerSpec{
		Secrets: []workload.SecretUse{{Name: "password"}, {Name: "lost"}}, Configs: []workload.SecretUse{{Name: "conf", Version: "old"}},
	}}}}
	full, missing := app.WithFiles(func(kind workload.FileKind, name string) (string, bool) {
		return string(kind) + "-" + name, name != "lost"
	})
	spec := full.Services[0].Spec
	same(t, "versions", spec.Secrets[0].Version+" "+spec.Configs[0].Version, "secret-password config-conf")
	same(t, "missing", fmt.Sprint(missing), "[secret lost]")
	same(t, "the app itself", app.Services[0].Spec.Configs[0].Version, "old")
}
