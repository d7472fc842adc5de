package web

import (
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// splitHost returns the name in a Host header, and the only spelling of that header that the service receives. A server
// that does not recognize another spelling would answer with its default website, which may be a restricted one. Both
// results are empty if the port is invalid.
func splitHost(header string) (name, canonical string) {
	written, port, _ := strings.Cut(header, ":")
	switch name = workload.CleanHost(written); {
	case strings.Trim(port, "0123456789") != "":
		return "", ""
	case port == "":
		return name, name
	case name == written:
		return name, header
	}
	return name, name + ":" + port
}

// differs reports whether a route has a restriction that a client of the other route has not passed.
func (r Route) differs(other Route) bool {
	a, b := r.Web.Access, other.Web.Access
	// A login service may have other rules for each path.
	otherLogin := a.ForwardAuth != b.ForwardAuth || a.Forwards() && r.Web.Path != other.Web.Path
	return r.Web.Restricted() && (a.AllowFrom != b.AllowFrom || a.BasicAuth != b.BasicAuth || otherLogin)
}

func refuseSpelling(w http.ResponseWriter) {
	http.Error(w, "This path could refer to a restricted part of the website. Use its plain spelling.",
		http.StatusBadRequest)
}

// ambiguous reports whether a service could read a path as part of a route with another restriction than
// the chosen one.
// Services of one host often run the same program, so the chosen service may have that route's pages too.
func ambiguous(u *url.URL, routes []Route, chosen Route) bool {
	sent := u.EscapedPath()
	read := readPath(sent)
	certain := -1 // the length of the longest route that contains every reading
	for _, r := range routes {
		if r.Web.Path == "" || !read.climbs && within(sent, r.Web.Path) {
			certain = max(certain, len(r.Web.Path))
		}
	}
	return slices.ContainsFunc(routes, func(r Route) bool {
		if !r.differs(chosen) || len(r.Web.Path) < certain {
			return false
		}
		if len(r.Web.Path) == certain {
			return r.Web.Path == "" || within(sent, r.Web.Path)
		}
		return within(sent, r.Web.Path) || read.reaches(readPath(r.Web.Path).names)
	})
}

// within reports whether path is dir or below it.
func within(path, dir string) bool {
	rest, ok := strings.CutPrefix(path, dir)
	return ok && (rest == "" || rest[0] == '/')
}

// reading covers all the ways in which common servers read a path. They may or may not decode it, even twice, ignore
// case, treat a backslash as a slash, merge slashes, resolve dot segments, and drop parameters and trailing dots.
type reading struct {
	// names holds the segments that remain if a server does all of this, except for resolving "..".
	names []string
	// climbs means that a segment may refer to its parent. skips means that a server may drop some of the names.
	climbs, skips bool
}

func readPath(sent string) (r reading) {
	const ends = ";?#\x00"
	decoded := strings.ReplaceAll(unescape(unescape(sent)), `\`, "/")
	for segment := range strings.SplitSeq(strings.ToLower(strings.ToUpper(decoded)), "/") {
		if at := strings.IndexAny(segment, ends); at >= 0 {
			segment = segment[:at]
		}
		if name := strings.TrimFunc(segment, func(c rune) bool { return c == '.' || c <= ' ' }); name != "" {
			r.names = append(r.names, strings.TrimRight(strings.TrimSpace(segment), ". \t"))
		} else if strings.Count(segment, ".") > 1 {
			r.climbs = true
		}
	}
	// URL parsers take the first name after two slashes for a host. A parameter may include an escaped slash.
	r.skips = r.climbs || strings.HasPrefix(decoded, "//") ||
		strings.ContainsAny(decoded, ends) && strings.Count(decoded, "/") != strings.Count(sent, "/")
	return r
}

// reaches reports whether the path may begin with the given names.
func (r reading) reaches(names []string) bool {
	for _, name := range r.names {
		if len(names) > 0 && name == names[0] {
			names = names[1:]
		} else if !r.skips {
			break
		}
	}
	return len(names) == 0
}

// unescape decodes the valid escapes in a path, and keeps the invalid ones.
func unescape(path string) string {
	out := make([]byte, 0, len(path))
	for i := 0; i < len(path); i++ {
		c := [1]byte{path[i]}
		if c[0] == '%' && i+2 < len(path) {
			if n, _ := hex.Decode(c[:], []byte(path[i+1:i+3])); n == 1 {
				i += 2
			}
		}
		out = append(out, c[0])
	}
	return string(out)
}
