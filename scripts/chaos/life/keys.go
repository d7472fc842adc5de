package life

import (
	"regexp"

	"piccolo.io/piccolo/topology"
)

var rekeyCommand = regexp.MustCompile(`(?m)^piccolo join .* --rekey$`)

// fetchKeys logs in with the first master's token, and moves the recovery key to the laptop.
func (u *user) fetchKeys() {
	first := u.boards()[0]
	u.login(admin, u.on(first, "", "cat /var/lib/piccolo/admin.token"))
	u.write("recovery.key", u.on(first, "", "cat /var/lib/piccolo/recovery.key; rm /var/lib/piccolo/recovery.key; sync /var/lib/piccolo"))
}

// promoteMasters turns a cluster with one master into one with three.
func (u *user) promoteMasters() {
	for _, board := range u.site.Boards()[1:u.masterCount] {
		u.piccolo("node promote %s", board)
	}
	u.nodesReady()
	u.piccolo("node ls") // refreshes the laptop's list of masters
}

// replaceKeys follows "A stolen master" in docs/recovery.md.
func (u *user) replaceKeys() {
	u.eachApp(func(a *app) {
		if a.want.Copies {
			a.piccolo("app stop %s", a.name)
		}
	})
	for range masters - 1 {
		u.piccolo("node demote %s", u.withRole(topology.RoleMaster))
	}
	first := u.boards()[0]
	require(operationEnd, poll(u.ctx, settleLimit, "one master votes", func() error { return first.MastersVote(u.ctx, 0, 1) }))
	join := rekeyCommand.FindString(u.on(first, "", "piccolo recover --new-keys --yes"))
	for _, board := range u.boards()[1:] {
		u.on(board, "", join)
	}
	if u.command(stranger, 0, "app ls").code == 0 {
		fail(rightsFollow, "an API key from before the new keys still works")
	}
	u.fetchKeys()
	u.promoteMasters()
	u.addOperator(stranger)
	u.eachApp(func(a *app) {
		a.addOperator(a.name)
		a.piccolo("app start %s", a.name)
	})
}
