package source

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"path"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

var (
	archivePath = lean.Regexp(`\.(tar|tar\.gz|tgz)$|/tarball(/|$)`)
	// badBranch matches what Git forbids in the name of a branch or tag.
	badBranch = lean.Regexp(`[\x00-\x20\x7f~^:?*[\\]|\.\.|(^|/)([./]|$)`)
)

// addresses returns the URLs at which the archive of a source may be. Its own URL names an archive or a repository.
func addresses(from workload.Source, branch string) ([]string, error) {
	u, err := url.Parse(from.URL)
	if err != nil {
		return nil, err
	}
	repository, clone := strings.CutSuffix(strings.Trim(u.Path, "/"), ".git")
	parts := strings.Split(repository, "/")
	github := u.Host == "github.com"
	notRepository := len(parts) < 2 || github && len(parts) > 2
	isArchive := archivePath.MatchString(u.Path) || u.RawQuery != "" || notRepository
	switch {
	case isArchive && branch == "":
		return []string{from.URL}, nil
	case isArchive:
		return nil, api.Invalidf("a branch needs the URL of a repository, such as https://git.example.org/team/ops")
	case branch != "" && badBranch.MatchString(branch) || len(branch) > 255:
		return nil, api.Invalidf("invalid branch %.80q", branch)
	}
	at := func(host string, elements ...string) string {
		return (&url.URL{Scheme: "https", Host: host, Path: "/" + path.Join(elements...)}).String()
	}
	file := cmp.Or(branch, "HEAD") + ".tar.gz"
	switch {
	case github && from.Secret != "": // only the API accepts tokens
		return []string{at("api.github.com", "repos", repository, "tarball", branch)}, nil
	case github: // the API allows few anonymous requests
		return []string{at(u.Host, repository, "archive", file)}, nil
	}
	owner := len(parts) - 2 // Gitea may be installed below a path
	gitea := at(u.Host, path.Join(parts[:owner]...), "api/v1/repos", path.Join(parts[owner:]...), "archive", file)
	gitlab := at(u.Host, "api/v4/projects") + "/" + url.PathEscape(repository) + "/repository/archive.tar.gz"
	if branch != "" {
		gitlab += "?sha=" + url.QueryEscape(branch)
	}
	if clone || branch != "" {
		return []string{gitea, gitlab}, nil
	}
	return []string{from.URL, gitea, gitlab}, nil
}

// find reads a new source, and returns it with the URL that serves its archive.
func (s *syncer) find(
	ctx context.Context, name string, from workload.Source, branch string,
) (workload.Source, *commit, error) {
	list, failure := addresses(from, branch)
	given := from.Redacted()
	for _, from.URL = range list {
		c, err := s.read(ctx, name, from, "")
		status, refused := errors.AsType[*statusError](err)
		switch {
		case len(list) == 1, !refused && !errors.Is(err, errNoArchive):
			return from, c, err
		case refused && status.code != http.StatusNotFound:
			failure = cmp.Or(failure, err)
		}
	}
	if failure == nil {
		failure = api.Invalidf("found no archive, and no Gitea or GitLab repository with this branch, at %s", given).
			WithHint(fetchHint)
	}
	return from, nil, failure
}
