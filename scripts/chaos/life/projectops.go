package life

import "strings"

// runOnce checks that a one-off command reaches the database.
func (a *app) runOnce() {
	command := "app run " + a.name + "/web -- busybox wget -qO- http://db:8080/cgi-bin/app?version"
	a.denied(a.name, command)
	if out := a.piccolo("%s", command); !strings.Contains(out, a.want.Config) {
		fail(asExpected, "the one-off command printed %q, want the database's config %s", out, a.want.Config)
	}
}
