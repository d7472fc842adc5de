package update

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// shopFile has the services api and web. The image of api is the variable API, if that is set.
const shopFile = `name: shop
services:
  api: {image: '${API:-` + tag + `}', deploy: {replicas: 0}}
  web: {image: '` + tag + `', deploy: {replicas: 0}}
`

// onAMD64 is an override that gives api the very constraint that a deploy adds for the test's image.
const onAMD64 = "services: {api: {deploy: {placement: {constraints: [node.platform.arch==amd64]}}}}"

// deployFiles deploys a project as the command line does, or only some of its services.
func (s *shop) deployFiles(files map[string]string, services ...string) api.Deployment {
	s.t.Helper()
	dir := s.t.TempDir()
	for name, text := range files {
		s.Must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	nothingKept := func(string) compose.Deployed { return compose.Deployed{} }
	read, err := compose.Load(s.t.Context(), compose.Options{Dir: dir, Deployed: nothingKept})
	s.Must(err)
	read.App.Original = read.Text
	read.App.Project = read.Project
	return s.deploy(read.App, services...)
}

func (s *shop) deploy(app workload.App, services ...string) api.Deployment {
	s.t.Helper()
	request := api.DeployRequest{Name: app.Name, App: app, Services: services}
	d, err := api.DeployApp.Call(s.t.Context(), s.As(auth.RoleAdmin), request)
	s.Must(err)
	return d
}

func (s *shop) running() workload.App {
	s.t.Helper()
	app, err := s.Master.Apps().Running("shop")
	s.Must(err)
	return app
}

// forgetChoices makes the running revision look as if version 1.0 had stored it.
func (s *shop) forgetChoices() {
	s.t.Helper()
	_, _, err := s.Master.Apps().ReviseApp(s.t.Context(), "shop", apps.Change{}, func(app *workload.App) error {
		for i := range app.Services {
			app.Services[i].ImageChoice = ""
		}
		return nil
	})
	s.Must(err)
	if got := s.running().Services[0].ImageChoice; got != "" {
		s.t.Fatalf("the revision still has the choice %q", got)
	}
}

func TestUpdateKeepsADigestFromAnyFileOfTheProject(t *testing.T) {
	pin := tag + "@" + image(1).Digest // the digest that the cluster has resolved the tag to
	pinnedAPI := "services: {api: {image: '" + pin + "', deploy: {replicas: 0}}}"
	for name, files := range map[string]map[string]string{
		".env":                {"compose.yaml": shopFile, ".env": "API=" + pin},
		"override":            {"compose.yaml": shopFile, "compose.override.yaml": pinnedAPI},
		"with its constraint": {"compose.yaml": shopFile, ".env": "API=" + pin, "compose.override.yaml": onAMD64},
		"include": {
			"compose.yaml": "{name: shop, include: [api.yaml], services: {web: {image: '" + tag + "', deploy: {replicas: 0}}}}",
			"api.yaml":     pinnedAPI,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t)
			s.deployFiles(files)
			s.current = image(2, "linux/amd64")
			s.wantStates(StatePinned, StateOutdated)
			s.Must(s.update())
			s.wantStates(StatePinned, StateCurrent)

			s.forgetChoices()
			s.wantStates(StatePinned, StateCurrent)
			s.Must(s.update())
			if got := s.running().Service("api").Spec.Image; got != pin {
				t.Errorf("api has the image %s, want %s", got, pin)
			}
		})
	}
}

func TestOlderRevisionWithoutItsFilesKeepsItsPin(t *testing.T) {
	s := start(t)
	s.file.Services[0].Spec.Image = tag + "@" + s.current.Digest
	s.pull(s.current)
	s.forgetChoices()
	s.current = image(2, "linux/amd64")
	s.wantStates(StatePinned, StateOutdated)
}

func TestDeployOfAnOlderRevisionOnlyRecordsItsPins(t *testing.T) {
	s := start(t)
	files := map[string]string{"compose.yaml": shopFile + "# tested with " + s.current.Digest}
	revision := s.deployFiles(files).Revision
	s.forgetChoices()
	s.current = image(2, "linux/amd64")
	s.wantStates(StatePinned, StatePinned) // in doubt, the images stay
	if d := s.deployFiles(files); d.Changed || d.Revision != revision {
		t.Errorf("got %+v, want the unchanged revision %d", d, revision)
	}
	s.wantStates(StateOutdated, StateOutdated)
}

func TestPinsOutlastOtherChanges(t *testing.T) {
	s := start(t)
	pin := tag + "@" + s.current.Digest
	files := map[string]string{"compose.yaml": shopFile, ".env": "API=" + pin, "compose.override.yaml": onAMD64}
	s.deployFiles(files)
	s.current = image(2, "linux/amd64")

	for _, service := range []string{"api", "web"} {
		s.deployFiles(files, service)
		s.wantStates(StatePinned, StateOutdated)
	}
	s.deploy(s.running()) // as a program that edits the app
	s.wantStates(StatePinned, StateOutdated)
	config, err := api.GetAppConfig.Call(t.Context(), s.As(auth.RoleAdmin), api.AppConfigQuery{App: "shop"})
	if err != nil || strings.Count(config.Compose, pin) != 1 {
		t.Errorf("got %v and a file that does not pin exactly one image:\n%s", err, config.Compose)
	}

	delete(files, "compose.override.yaml")
	pinned := s.deployFiles(files).Revision
	s.deployFiles(map[string]string{"compose.yaml": shopFile})
	s.wantStates(StateOutdated, StateOutdated)
	_, err = api.RollBackApp.Call(t.Context(), s.As(auth.RoleAdmin), api.RollbackRequest{App: "shop", Revision: pinned})
	s.Must(err)
	s.wantStates(StatePinned, StateOutdated)
}

func TestRuleDoesNotReplaceAPinnedImage(t *testing.T) {
	s := start(t, workload.Rule{Name: "update", Do: workload.DoUpdate})
	pin := tag + "@" + s.current.Digest
	s.file.Services[0].Spec.Image = pin // only the API accepts that beside a rule
	s.pull(s.current)
	s.current = image(2, "linux/amd64")
	s.want("revision 3: update web to", 3, 0)
	if got := s.running().Service("api").Spec.Image; got != pin {
		t.Errorf("api has the image %s, want %s", got, pin)
	}
}
