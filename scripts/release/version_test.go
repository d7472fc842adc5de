package release

import (
	"os/exec"
	"strings"
	"testing"
)

// releasedRepository creates a repository in ./origin whose newest commit is release 1.2.3. $0 is the project's root.
const releasedRepository = `
	git init -q origin
	cd origin
	mkdir -p scripts/release
	cp "$0/.gitattributes" .
	cp "$0/scripts/version" scripts
	echo '$Format:%H %ct %s$' >scripts/release/archive.txt
	echo 'const sourceVersion = "1.2.3"' >main.go
	git add .
	git commit -qm 'Begin'
	git commit -qm 'Release 1.2.3' --allow-empty
`

func TestOnlyTheReleaseCommitHasThePlainVersion(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
	const (
		later   = "git commit -qm 'Fix a fault' --allow-empty;"
		shallow = `git clone -q --depth 1 "file://$PWD" ../copy; cd ../copy;`
		windows = "git clone -q -c core.autocrlf=true . ../copy; cd ../copy;"
		archive = "git archive --prefix=copy/ HEAD | tar -xf - -C ..; cd ../copy;"
		noGit   = "cp -R . ../copy; cd ../copy; rm -rf .git;"
	)
	for name, test := range map[string]struct{ steps, want string }{
		"release":             {want: "1.2.3 COMMIT TIME"},
		"shallow clone":       {steps: shallow, want: "1.2.3 COMMIT TIME"},
		"Windows checkout":    {steps: windows, want: "1.2.3 COMMIT TIME"},
		"archive":             {steps: archive, want: "1.2.3 COMMIT TIME"},
		"edited":              {steps: "echo >>main.go;", want: "1.2.3+SHORT.dirty COMMIT TIME"},
		"later commit":        {steps: later, want: "1.2.3+SHORT COMMIT TIME"},
		"later shallow clone": {steps: later + shallow, want: "1.2.3+SHORT COMMIT TIME"},
		"later archive":       {steps: later + archive, want: "1.2.3+SHORT COMMIT TIME"},
		"copy without Git":    {steps: noGit, want: "1.2.3+unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			config := write(t, dir+"/config", "[user]\nname = Test\nemail = test@example.org\n", 0o644)
			script := releasedRepository + test.steps + "git -C ../origin rev-parse HEAD; scripts/version"
			out := command{
				dir:  dir,
				env:  []string{"GIT_CONFIG_GLOBAL=" + config, "GIT_COMMITTER_DATE=2026-01-31T21:00:00+09:00", "TZ=EST5"},
				args: []string{"sh", "-ec", script, projectRoot(t)},
			}.must(t)
			commit, got, _ := strings.Cut(strings.TrimSpace(out), "\n")
			values := strings.NewReplacer("COMMIT", commit, "SHORT", commit[:8], "TIME", "2026-01-31T12:00:00Z")
			if want := values.Replace(test.want); got != want {
				t.Errorf("scripts/version printed %q, want %q", got, want)
			}
		})
	}
}
