package life

import "strings"

// runOnce checks that a one-off command reaches the database, with or without its own service running.
func (a *app) runOnce() {
	stopped := a.oneIn(2)
	if stopped {
		a.run("app stop %s web", a.name).expect(0)
	}
	command := "app run " + a.name + "/web -- busybox wget -qO- http://db:8080/cgi-bin/app?version"
	a.denied(a.name, command)
	if out := a.piccolo("%s", command); !strings.Contains(out, a.want.Config) {
		fail(asExpected, "the one-off command printed %q, want the database's config %s", out, a.want.Config)
	}
	if stopped {
		a.run("app start %s web", a.name).expect(0)
		a.isRunning()
	}
}
