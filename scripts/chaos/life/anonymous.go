package life

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// oldAnonymous returns the old copies of anonymous volumes that `piccolo volume ls` lists.
func (w *world) oldAnonymous(match func(volume) bool) []volume {
	return slices.DeleteFunc(read[[]volume](w, "volumes/copies"), func(v volume) bool { return v.Target == "" || !v.Old || !match(v) })
}

// rowsOf exports an old copy, and lists the rows of its database. One that was stopped at once may have no table.
func (u *user) rowsOf(v volume) string {
	u.piccolo("volume export %s/%s old.tar", v.App, v.Volume)
	return must(u.site.Rows(filepath.Join(u.dir, u.name, "old.tar"))) + "\n"
}

// dataRef returns the name of the database's volume. That of an anonymous one changes with each move.
func (a *app) dataRef() string {
	if hasData(a) {
		return a.name + "/data"
	}
	for _, v := range a.volumes() {
		if v.Target != "" && !v.Old {
			return a.name + "/" + v.Volume
		}
	}
	fail(dataStays, "no anonymous volume is listed")
	return ""
}

// findRows checks that every row of an app with an anonymous volume is in the service or in a listed old copy, after
// the app was removed and deployed again. The user then restores one of those copies or none, and deletes them all.
func (a *app) findRows() {
	if a.calm != nil {
		<-a.calm
	}
	a.atRest(0)
	rows, own := a.acknowledged(), func(v volume) bool { return v.App == a.name }
	found := a.answer(a.Port, "rows") + "\n"
	var last volume
	var lastRows string
	for _, v := range a.oldAnonymous(own) {
		last, lastRows = v, a.rowsOf(v)
		found += lastRows
	}
	if lost := missing(rows, found); len(lost) > 0 {
		fail(dataStays, "%d of %d acknowledged rows are neither in the service nor in an old copy, from row %d", len(lost), len(rows), lost[0])
	}
	if last.Volume != "" {
		if ref := a.name + "/" + last.Volume; !strings.Contains(a.piccolo("status"), ref) {
			fail(greenIsTrue, "status does not name the old copy %s", ref)
		} else if a.oneIn(2) {
			a.begin("restore an old copy")
			a.piccolo("volume restore %s --yes%s", ref, a.ignoreNewer())
			if lost := missing(present(rows, lastRows), a.answer(a.Port, "rows")); len(lost) > 0 {
				fail(dataStays, "the restored copy lacks %d of its rows", len(lost))
			}
		}
	}
	a.keepOnly(present(rows, a.answer(a.Port, "rows")))
	require(nothingGrows, poll(a.ctx, settleLimit, "the old copies are deleted", func() error {
		var listed error
		for _, v := range a.oldAnonymous(own) {
			a.command(admin, 0, "volume rm --old --yes "+a.name+"/"+v.Volume).expect(0, exitNotFound)
			listed = fmt.Errorf("%s is still listed", v.Volume)
		}
		return listed
	}))
}

// present returns the rows that a listing of the table has.
func present(rows []int, listing string) []int {
	lost := missing(rows, listing)
	return slices.DeleteFunc(slices.Clone(rows), func(row int) bool { return slices.Contains(lost, row) })
}
