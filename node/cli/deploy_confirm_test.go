package cli

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"unicode/utf16"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
)

const smallSite = "name: home\nservices: {web: {image: 'localhost/web:1', volumes: ['./site:/site:ro']}}\n"

func TestScriptNeedsAFlagToRemoveUnfetchedFiles(t *testing.T) {
	c := startProjectCluster(t)
	c.first.save("compose.yaml", smallSite)
	c.first.deploy("revision 2")

	// `cp -r dir/*` leaves the mark of a fetched project behind.
	copied := c.fetch()
	c.Must(os.Remove(copied.path + "/.piccolo-project.json"))
	c.Must(os.Rename(copied.path, copied.path+"2"))
	copied.path += "2"
	for _, flags := range []string{"", "--yes ", "--remove-files=site/logo.png "} {
		copied.expect("deploy -d "+flags+copied.path, 4, "", "removes site/large.txt")
	}
	if got := c.kept().Current; got != 2 {
		t.Fatalf("revision = %d after refused deploys, want 2", got)
	}
	copied.expect("deploy -d --remove-files=site "+copied.path, 0, "revision 3", "this deploy removes site/large.txt, site/logo.png")
}

func TestScriptNeedsYesToUndoARollbackOrAScale(t *testing.T) {
	c := startProjectCluster(t)
	first := c.first
	deploy := "deploy -d " + first.path
	first.save("web.conf", "broken\n")
	first.deploy("revision 2")
	first.expect("app rollback home 1 -d", 0, "revision 3", "")
	first.expect(deploy, 4, "", "undoes the rollback to 1 by admin")
	first.expect("deploy --dry-run "+first.path, 0, "web.conf", "undoes the rollback to 1 by admin")
	first.save("web.conf", "fixed\n")
	first.deploy("revision 4")

	// No text shows this change.
	first.save("site/logo.png", "\x00other")
	first.deploy("revision 5")
	first.expect("app rollback home 4 -d", 0, "revision 6", "")
	first.expect(deploy, 4, "", "undoes the rollback to 4")
	first.expect(deploy+" --yes", 0, "revision 7", "undoes the rollback to 4")

	first.expect("app scale home db=2 -d", 0, "revision 8", "")
	first.expect(deploy, 4, "", "undoes the scale of db to 2 by admin")
	first.save("web.conf", "only web\n")
	first.expect("deploy -d --project-directory "+first.path+" web", 0, "revision 9", "")
	first.expect(deploy, 4, "", "the file has 1")
	first.save("compose.yaml", strings.Replace(keptCompose, "  db:\n", "  db:\n    scale: 3\n", 1))
	first.deploy("revision 10")
}

func TestConsoleNeedsConsentToUndoARollbackOrAScale(t *testing.T) {
	c := startProjectCluster(t)
	wantRevision := func(want int) {
		t.Helper()
		if got := c.kept().Current; got != want {
			t.Fatalf("revision = %d, want %d", got, want)
		}
	}
	c.first.expect("app scale home db=2 -d", 0, "revision 2", "")
	edit := map[string]string{"web.conf": "broken\n"}
	c.edit("&dry_run=1", edit, 200, `"undone":["this deploy undoes the scale of db to 2 by admin`)
	c.edit("", edit, 409, "nothing was deployed, because this deploy undoes the scale of db to 2")
	c.edit("&if_revision=1", edit, 409, "no longer current")
	wantRevision(2)
	c.edit("&undo=true", edit, 200, "undoes the scale of db to 2")
	wantRevision(3)

	c.first.expect("app rollback home 1 -d", 0, "revision 4", "")
	c.edit("", edit, 409, "undoes the rollback to 1")
	wantRevision(4)
	c.edit("", map[string]string{"web.conf": "fixed\n"}, 200, "")
	wantRevision(5)
}

func TestRenamedFolderIsRefused(t *testing.T) {
	c := startProjectCluster(t)
	for kind, source := range map[string]string{"volume": "rows", "host": "/srv/rows", "project": "./rows"} {
		old := c.checkout(kind)
		old.save("compose.yaml", "services: {"+kind+": {image: 'localhost/db:1', volumes: ['"+source+":/data']}}\nvolumes: {rows: {}}\n")
		old.deploy("revision 1")
		_, err := api.StopApp.Call(t.Context(), c.As(auth.RoleAdmin), api.StopRequest{App: kind})
		c.Must(err)
		renamed := old.path + "-2"
		c.Must(os.Rename(old.path, renamed))

		old.expect("deploy -d --yes "+renamed, 4, "", "to keep the data, run `piccolo deploy -p "+kind+"`")
		old.expect("app show "+kind+"-2", 3, "", "not found")
		old.expect("deploy -d -p "+kind+" "+renamed, 0, "App "+kind+":", "")
		old.expect("deploy -d -p "+kind+"-2 "+renamed, 0, "revision 1", "")
	}
}

func TestSecondProjectInAFolderOfTheSameNameIsRefused(t *testing.T) {
	c := startProjectCluster(t)
	wiki, clone, shop := c.checkout("docker"), c.checkout("docker"), c.checkout("docker")
	wiki.save("compose.yaml", "services: {app: {image: 'localhost/wiki:1'}, db: {image: 'localhost/db:1'}}")
	wiki.deploy("revision 1")
	clone.save("compose.yaml", "services: {app: {image: 'localhost/wiki:2'}, db: {image: 'localhost/db:1'}}")
	clone.deploy("revision 2")

	shop.save("compose.yaml", "services: {app: {image: 'localhost/shop:1'}, db: {image: 'localhost/db:1'}}")
	shop.expect("deploy -d --yes "+shop.path, 4, "", "replaces its services app")
	shop.want(1, shop.declineOnTerminal(), "", "another project in a folder of the same name")
	shop.expect("deploy -d -p docker "+shop.path, 0, "revision 3", "")
}

func TestEqualFilesChangeNothingAfterAnUpdate(t *testing.T) {
	c := startProjectCluster(t)
	second := c.fetch()
	second.save("site/index.html", "two\n")
	second.deploy("revision 2")
	c.first.expect("app fetch home "+c.first.path+" --update", 0, "site/index.html: updated", "")
	c.first.deploy("unchanged")

	c.Must(os.Remove(c.first.path + "/site/logo.png"))
	c.first.deploy("revision 3")
	second.save("site/index.html", "three\n")
	second.deploy("revision 4")
	c.first.expect("app fetch home "+c.first.path+" --update", 0, "site/index.html: updated", "")
	c.first.save("site/large.txt", strings.Repeat("y", 1<<17))
	c.first.deploy("revision 5")
}

func TestUpdateKeepsTheOwnerAsRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}
	c := startProjectCluster(t)
	c.edit("", map[string]string{"web.conf": "phone\n", "site/new/page.html": "new\n"}, 200, "")
	c.Must(os.Chown(c.first.path, 1234, 1234))
	c.Must(os.Chown(c.first.path+"/web.conf", 1234, 1234))
	c.first.expect("app fetch home "+c.first.path+" --update", 0, "web.conf: updated", "")
	for _, name := range []string{"web.conf", "site/new", "site/new/page.html"} {
		info, err := os.Stat(filepath.Join(c.first.path, name))
		runtest.OK(t, err)
		if owner := info.Sys().(*syscall.Stat_t); owner.Uid != 1234 || owner.Gid != 1234 {
			t.Errorf("%s belongs to %d:%d, want 1234:1234", name, owner.Uid, owner.Gid)
		}
	}
}

func TestUnchangedUTF16FileIsNoDifference(t *testing.T) {
	c := startProjectCluster(t)
	for _, name := range []string{"compose.yaml", ".env"} {
		encoded := []byte{0xff, 0xfe}
		for _, unit := range utf16.Encode([]rune(keptFiles()[name])) {
			encoded = append(encoded, byte(unit), byte(unit>>8))
		}
		c.first.save(name, string(encoded))
	}
	c.first.deploy("unchanged")
	c.first.expect("app fetch home "+c.first.path, 0, "has the files of app home", "")
}

func TestProjectFromStandardInputCanBeFetched(t *testing.T) {
	c := startProjectCluster(t)
	piped := c.checkout("piped")
	piped.save("site/index.html", "one\n")
	piped.in = strings.Replace(smallSite, "home", "piped", 1)
	want := piped.in
	piped.expect("deploy -d -f - --project-directory "+piped.path, 0, "revision 1", "")

	fetched := c.checkout("copy")
	fetched.expect("app fetch piped "+fetched.path, 0, "Fetched revision 1", "")
	fetched.wantFile("compose.yaml", want)
	fetched.deploy("unchanged")

	piped.expect("app config piped", 0, "project_files", "")
	piped.in = piped.out.String()
	piped.expect("deploy -d -f - --project-directory "+piped.path, 0, "unchanged", "")
	fetched.expect("app fetch piped "+fetched.path, 0, "has the files of app piped", "")
}

func TestVolumeListHasReadOnlyProjectPaths(t *testing.T) {
	c := startProjectCluster(t)
	for _, path := range []string{"./photos", "./site", "./web.conf", "./passwd"} {
		c.first.expect("volume ls home", 0, path+" ", "")
	}
	c.first.expect("volume ls -o json", 0, `"read_only": true`, "")
}

func TestClientWithoutFetchedProjectsIsRefused(t *testing.T) {
	c := startProjectCluster(t)
	request := api.DeployRequest{Name: "home", App: c.keptForAdmin().Spec.WithoutAssigned(), DryRun: true}
	_, err := api.DeployApp.Run(api.WithClientFormat(t.Context(), 4), c.Service.Router, auth.Admin("anna"), request)
	c.WantError(err, api.KindConflict, "would remove the files that were not fetched")
	_, err = api.DeployApp.Run(api.WithClientFormat(t.Context(), 5), c.Service.Router, auth.Admin("anna"), request)
	c.Must(err)
}

func TestNewAppNeedsAFlagToStartWithoutDockersData(t *testing.T) {
	farm := startProjectCluster(t).checkout("farm")
	farm.save("compose.yaml", "services: {db: {image: 'localhost/db:1', volumes: ['rows:/data']}}\nvolumes: {rows: }\n")
	docker := http.NewServeMux()
	for path, answer := range map[string]string{"/containers/json": "[]", "/volumes/farm_rows": `{"Name": "farm_rows"}`} {
		docker.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, answer) })
	}
	stop, err := serveAt(strings.TrimPrefix(farm.env["DOCKER_HOST"], "unix://"), docker)
	runtest.OK(t, err)
	defer stop()

	farm.expect("up -d --yes "+farm.path, 4, "", "would start without it: volume farm_rows")
	farm.expect("up -d "+farm.path, 4, "", "run `sudo -E piccolo up --from-docker`; to start without it, add --from-docker=false")
	farm.expect("up --from-docker --pull always "+farm.path, 2, "", "flag --pull cannot be used with --from-docker")
	farm.expect("up -d --from-docker=false "+farm.path, 0, "revision 1", "")
	farm.expect("up -d "+farm.path, 0, "unchanged", "")
}
