package source

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

func TestRepositoryURLMapsToArchiveURLs(t *testing.T) {
	for _, c := range []struct{ url, branch, secret, want string }{
		{"github.com/me/ops", "", "", "github.com/me/ops/archive/HEAD.tar.gz"},
		{"github.com/me/ops.git", "fix/#1", "token", "api.github.com/repos/me/ops/tarball/fix/%231"},
		{"api.github.com/repos/me/ops/tarball/main", "", "token", "api.github.com/repos/me/ops/tarball/main"},
		{"x.test/a/b/ops/", "v1+", "", "x.test/a/api/v1/repos/b/ops/archive/v1+.tar.gz x.test/api/v4/projects/a%2Fb%2Fops/repository/archive.tar.gz?sha=v1%2B"},
		{"x.test/a/b?format=tar", "", "", "x.test/a/b?format=tar"},
		{"x.test/a/main.tar.gz", "main", "", ""},
		{"x.test/a/b", "../c", "", ""},
	} {
		list, err := addresses(workload.Source{URL: "https://" + c.url, Secret: c.secret}, c.branch)
		if got := strings.ReplaceAll(strings.Join(list, " "), "https://", ""); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}

func TestRepositoryURLFindsItsArchive(t *testing.T) {
	r := start(t)
	server, _, _ := strings.Cut(r.source.URL, "/ops.tar")
	follow := func(path string) error {
		r.source.URL = server + path
		_, err := r.follow(auth.RoleAdmin)
		return err
	}
	r.commit("user: a", "")
	r.WantError(follow("/team/missing"), api.KindInvalid, "found no archive")
	r.WantError(follow("/team/private.git"), api.KindInvalid, "status 401")
	r.Must(follow("/team/ops"))
	r.commit("user: b", "")
	r.sync("revision 2", 2)

	header := (*r.content.Load())[:1024] // the download ends at an unchanged commit ID
	r.content.Store(&header)
	r.sync("", 2)

	r.WantError(follow("/busy.tar"), api.KindInvalid, "status 429")
	r.sync("asked for no requests", 2)
}
