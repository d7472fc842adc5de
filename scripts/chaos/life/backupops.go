package life

import (
	"fmt"
	"slices"
)

// recreate deletes the app and its data, deploys it again with or without copies, and restores the deleted volume
// although the new one has a newer backup.
func (a *app) recreate() {
	a.check()
	rows := a.acknowledged()
	a.backUp()
	a.deleteWithData()
	a.releaseWeb("web")
	a.history, a.want.web = nil, ""
	f := a.edited()
	f.Copies = a.oneIn(2) && a.inLab()
	a.deploy(f)
	a.keepOnly(nil)
	a.check()
	if len(missing(rows, a.answer(a.Port, "rows"))) != len(rows) {
		fail(asExpected, "the new volume has rows of the deleted one")
	}
	a.backUp()

	restore := "volume restore " + a.name + "/data --key ../cluster/recovery.key --yes"
	if r := a.command(admin, 0, restore); r.code == 0 {
		fail(dataStays, "the restore chose the new volume's backup without asking")
	} else {
		r.expect(exitFailed)
	}
	a.leftRows.Store(true)
	a.restored(a.run("%s --deleted%s", restore, a.ignoreNewer()))
	a.keepOnly(rows)
	a.check()
	a.backUp()
	a.piccolo("backup prune %s/data --deleted --shared --yes", a.name) // later restores need not ask
}

// deleteWithData removes the app and all copies of its data.
func (a *app) deleteWithData() {
	own := a.volumes()
	a.run("app rm %s --yes", a.name).expect(0, exitNotFound)
	require(operationEnd, poll(a.ctx, settleLimit, "the data is deleted", func() (err error) {
		for _, v := range read[[]volume](a.world, "volumes/copies") {
			wasOwn := slices.ContainsFunc(own, func(o volume) bool { return o.Name == v.Name })
			if v.App == a.name || wasOwn {
				err = fmt.Errorf("%s is left: %s", v.ref(), a.command(admin, 0, "volume rm --yes "+v.ref()).out)
			}
		}
		return err
	}))
}
