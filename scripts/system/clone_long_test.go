//go:build lab && long

package system

import "testing"

// The clone has Piccolo's state and the apps' files. Podman's own state stays, because the containers are the same.
func TestEarlierCloneOfACardWaitsForAChoice(t *testing.T) {
	const (
		state = "var/lib/piccolo/cache srv/piccolo-apps var/lib/containers/storage/volumes"
		stop  = "systemctl stop piccolo; podman stop -a -t 0; cd /; "
		stamp = "var/lib/piccolo/cache/card-stamp"
	)
	c := startLossOfData(t, partlyBackedUp, "shop")
	board := c.lost
	board.Exec("sh", "-ec", stop+"mkdir /srv/clone; cp -a --parents "+state+" /srv/clone; systemctl start piccolo")
	c.states(ready, isReady, board)
	c.wantRunning("shop", board, "written")
	board.WriteFile(uploadsOf("shop")+"/latest", "written after the cloning")
	c.piccolo(c.master, ok(), "backup now")
	c.expect(board, ok(), "timeout", "30", "sh", "-c", "while cmp -s /"+stamp+" /srv/clone/"+stamp+"; do sleep 0.1; done")

	board.Exec("sh", "-ec", stop+"rm -r "+state+"; for dir in "+state+"; do cp -a /srv/clone/$dir $dir; done")
	board.Reboot()
	c.shows(c.master, "app show shop", "was on a later card than the one in board3: restore the backup of")
	c.shows(c.master, "events", "board3 has started from an earlier clone of its card")
	t.Log(c.master.Exec("sh", "-c", "piccolo status; piccolo volume ls; piccolo volume show shop/uploads; true"))
	c.piccolo(c.master, fails(4, "the backup of .* may be newer than the files on board3"),
		"volume move shop/uploads board3 --no-copy --yes")

	c.promptly(ok(), "volume restore shop/uploads --node board3 --ignore-newer --key "+dataDir+"/recovery.key --yes")
	c.promptly(ok(), "volume move shop/conf board3 --no-copy --yes")
	c.wantRunning("shop", board, "written")
	c.expect(board, ok("after the cloning"), "cat", uploadsOf("shop")+"/latest")
}
