//go:build lab && long

package system

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestStolenMaster loses one of three masters that holds PostgreSQL's protected volume, and follows "A stolen master" in
// docs/recovery.md, with power cuts during both commands.
func TestStolenMaster(t *testing.T) {
	m := startMirrored(t, 3, 3, "{x-piccolo: {copies: 1}}")
	m.Board(1).Exec("sh", "-ec", "mkdir -p /srv/usb; mv "+dataDir+"/recovery.key /root/old.key; sync -f /root")
	m.piccolo(m.master, ok("added"), "backup target add usb /srv/usb --node board1")
	m.must(m.db.Apply(t.Context(), "", "{x-piccolo: {copies: 1, backup: usb}}"))
	stolen, mirror := m.roles()
	if stolen == m.master {
		stolen = mirror
	}
	m.piccolo(m.master, ok(), "backup now")
	m.check("start", false)
	oldJoin := m.joinCommand()

	stolen.PowerCut()
	m.check("theft", false)
	m.shows(m.master, "node ls", stolen.Name+" .*NotReady")
	m.piccolo(m.master, ok(), "node rm --yes "+stolen.Name)
	m.prints(m.master, "standby", "piccolo node ls")
	m.roles()
	leader, other := m.leader(), m.Board(2)
	if leader != m.master {
		other = m.master
	} else if other == stolen {
		other = m.Board(3)
	}
	m.master = leader
	m.piccolo(other, fails(4, "is a standby", "run it on the leader"), "recover --new-keys --yes")
	m.piccolo(leader, fails(4, "piccolo app stop shop"), "recover --new-keys --yes")
	m.check("refusals", false)
	m.piccolo(leader, ok(), "app stop shop")

	m.cutPowerAt(leader, "new-keys/etcd", "piccolo recover --new-keys --yes")
	m.cutPowerAt(leader, "new-keys/node.json", "piccolo recover --new-keys --yes")
	page := m.piccolo(leader, ok("node promote|Run this on "+other.Name), "recover --new-keys --yes").Out
	t.Log(page)
	join := regexp.MustCompile(`(?m)^piccolo (join .* --rekey)$`).FindStringSubmatch(page)[1]
	m.piccolo(other, fails(4, "--rekey"), strings.TrimSuffix(join, " --rekey"))
	m.prints(leader, other.Name+" is lost: it does not have the cluster's new keys", "piccolo alert ls")
	m.cutPowerAt(other, "new-keys/node.json", "piccolo "+join)
	m.piccolo(other, ok("is a sub"), join)
	m.shows(leader, "node ls", other.Name+` .*\sReady`)
	m.piccolo(leader, ok(), "node promote "+other.Name)
	m.prints(leader, "standby", "piccolo node ls")
	m.piccolo(leader, ok(), "app start shop")
	m.roles()
	m.check("new keys", false)

	t.Log("running disk services, and a second change of keys")
	m.piccolo(leader, ok(), "app stop shop")
	join = regexp.MustCompile(`(?m)^piccolo (join .* --rekey)$`).FindStringSubmatch(m.piccolo(leader, ok(), "recover --new-keys --yes").Out)[1]
	m.piccolo(other, ok("is a sub", "Ready after"), join)
	m.piccolo(leader, ok(), "app start shop")
	m.roles()
	m.check("second keys", false)
	m.prints(leader, "", `test ! -s "/proc/$(systemctl show -P MainPID piccolo-disk)/root`+dataDir+`/store.key"`)

	m.piccolo(leader, ok(), "backup now")
	m.piccolo(leader, ok(), "backup drill --key "+dataDir+"/recovery.key")
	leader.WriteFile("/root/first.key", m.Board(1).Exec("cat", "/root/old.key"))
	m.piccolo(leader, fails(2, "--trust-old-keys"), "volume restore shop/data --key /root/first.key --as before")
	m.piccolo(leader, ok("restored"), "volume restore shop/data --key /root/first.key --as before --trust-old-keys")

	t.Log("the stolen board")
	stolen.Start()
	stolen.Do("systemctl", "is-system-running", "--wait")
	m.piccolo(stolen, fails(4, "was removed"), join)
	stolen.Exec("sh", "-ec", "systemctl stop piccolo; piccolo reset --yes")
	m.piccolo(stolen, fails(6, "fingerprint"), "join "+leader.Address()+" --token "+oldJoin[4])
	m.check("end", false)
}

// cutPowerAt runs a command, and cuts the power once it has created a file in the data directory or has ended. It returns
// when the daemon is running again.
func (m *mirrored) cutPowerAt(b *lab.Board, file, command string) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), databaseTime)
	defer cancel()
	out, err := b.TryExec(ctx, "bash", "-c", command+` >/root/output 2>&1 &
		until [[ -e $1 ]] || ! kill -0 $!; do :; done
		kill -STOP $!; ls "${1%/*}" || cat /root/output`, "-", dataDir+"/"+file)
	m.must(err)
	m.t.Logf("power cut of %s at %s, with: %s", b.Name, file, strings.Fields(out))
	b.PowerCut()
	b.Start()
	b.Do("systemctl", "is-system-running", "--wait")
	b.Exec("sh", "-ec", "systemctl is-active piccolo; test ! -e "+dataDir+"/new-keys")
}
