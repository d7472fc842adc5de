//go:build lab

package system

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// released is the commit of a release. testdata/released has what it stored and answered; the keys and tokens there were made for tests.
type released string

const (
	format0 released = "0bffca2"
	format1 released = "e8481b7"
	format2 released = "b98d9ac4"
	format3 released = "e9f9fefa"
	format4 released = "06cac941"
	format5 released = "c40c538f"
)

func releases() []released { return []released{format0, format1, format2, format3, format4, format5} }

func (r released) before(other released) bool {
	return slices.Index(releases(), r) < slices.Index(releases(), other)
}

func (r released) file(t testing.TB, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("../../testdata/released", string(r), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// moving returns the fields of a command's answer that depend on the moment, the machine or the program's version.
func moving(command string) []string {
	return append(map[string][]string{
		"node ls":             {"format", "format_of"},
		"address ls":          {"holder", "nodes"},
		"network ls":          {"endpoints"},
		"key ls":              {"last_used"},
		"token ls --admin":    {"last_used"},
		"rule ls":             {"next", "values", "runs", "state"},
		"volume ls":           {"bytes", "used"},
		"volume show barn/db": {"bytes", "used", "ranges"},
		// The child cluster is not running.
		"cluster ls":     {"connected", "summary"},
		"cluster app ls": {"clusters"},
	}[command], "since", "status_since", "last_heartbeat", "resources", "version", "kernel", "plan_revision", "applied_revision", "usage", "link", "sequence")
}

// commands returns the commands whose answers in expected/ must still hold. Additions are free.
func (r released) commands() []string {
	commands := []string{
		"app history shop", "app ls", "config ls", "config show greeting", "node ls", "secret ls", "token ls", "token ls --admin",
		"topology show", "volume ls",
	}
	if r == format0 {
		return commands
	}
	commands = append(commands, "address ls", "alert config", "alert silences", "app history idle", "cluster app ls", "cluster ls",
		"image ls", "key ls", "network ls", "node expect ls", "upgrade trust", "user ls")
	if r == format1 {
		return commands
	}
	commands = append(commands, "app history barn", "backup target ls", "rule ls", "signal ls barn", "volume show barn/db")
	if r == format2 {
		return commands
	}
	commands = append(commands, "app history mill", "cluster policy show", "backup archives mill/sacks")
	if r == format3 {
		return commands
	}
	commands = append(commands, "app history dairy", "app history pail", "backup archives pail/milk")
	if r == format4 {
		return commands
	}
	return append(commands, "app history diary", "app history loft", "backup archives diary/days", "backup archives silo/grain")
}

// TestReleasedData checks that everything a release has stored opens with today's program: a master
// and a sub continue, its tokens are accepted, and its backup restores the cluster.
func TestReleasedData(t *testing.T) {
	t.Parallel()
	for _, r := range releases() {
		t.Run(string(r), func(t *testing.T) { testReleasedData(t, r) })
	}
}

func testReleasedData(t *testing.T, r released) {
	t.Parallel()
	var options lab.Options
	if !r.before(format2) {
		options.Base = "trixie" // a protected volume needs systemd
	}
	c := &cluster{Lab: lab.Up(t, 4, options), t: t}
	master, sub, second, fresh := c.Board(1), c.Board(2), c.Board(3), c.Board(4)
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	for _, b := range []*lab.Board{master, sub} {
		c.unpackReleased(b, r, b.Name+".tar.xz", "/var/lib")
	}
	sub.Exec("podman", "volume", "create", "piccolo-shop-ledger")
	if !r.before(format4) {
		c.unpackVolumes(r)
	}
	if !r.before(format3) {
		c.unpackReleased(master, r, "apps1.tar.xz", "/srv")
		c.unpackReleased(sub, r, "apps2.tar.xz", "/srv")
	}
	if !r.before(format2) {
		c.startFormat2(r)
	} else {
		run(master)
		run(sub)
	}
	c.states(ready, isReady, master, sub)
	for _, b := range []*lab.Board{master, sub} {
		c.Eventually(ready, "the record of "+b.Name+" has today's format", func() error {
			n, err := c.find(b)
			if err == nil && n.Format != topology.Format {
				err = fmt.Errorf("it is %d", n.Format)
			}
			return err
		})
	}
	c.shows(master, "app ls", `shop +\d +Running +ledger 1/1, (meter 1/1, web 2/2|web 1/1)`)
	for _, command := range r.commands() {
		c.answers(master, r, command)
	}
	c.Eventually(ready, "the events are known", func() error { return c.remembers(master, r) })
	if got := c.where("shop", "ledger"); !slices.Equal(got, []string{"board2"}) {
		t.Errorf("the ledger, whose data is on board2, is on %v", got)
	}
	if r != format0 {
		c.checkFormat1(r)
	}
	if !r.before(format2) {
		c.checkFormat2(r)
	}
	if !r.before(format3) {
		c.checkFormat3(r)
	}
	if !r.before(format4) {
		c.checkFormat4(r)
	}
	if !r.before(format5) {
		c.checkFormat5(r)
	}
	c.expectWith(second, r.file(t, "anna.token"), ok("Logged in to cluster farm"), "piccolo", "login", "https://10.77.0.11", "--token-file", "-")
	c.piccolo(second, ok("board2 +sub"), "node ls")
	line := append(strings.Fields(r.file(t, "join-master.txt")), "--name", second.Name, "--foreground")
	if tokens := r.expected(t, "token ls").([]any); !expired(tokens[0]) { // the newest one, valid for a year
		second.Spawn(line...)
		c.states(ready, isReady, second)
	} else {
		c.expect(second, fails(6, "expired"), line...)
	}

	master.PowerCut()
	second.PowerCut()
	fresh.WriteFile("/root/farm.piccolo", r.file(t, "backup.piccolo"))
	fresh.WriteFile("/root/recovery.key", r.file(t, "recovery.key"))
	fresh.Spawn("piccolo", "backup", "restore", "/root/farm.piccolo", "--key", "/root/recovery.key", "--name", fresh.Name, "--foreground")
	c.seen(fresh, sub, isReady)
	for _, command := range []string{"app history shop", "config show greeting", "secret ls", "token ls --admin"} {
		c.answers(fresh, r, command)
	}
}

// unpackReleased extracts an archive on a board, which may have no xz.
func (c *cluster) unpackReleased(b *lab.Board, r released, name, dir string) {
	xz := exec.Command("xz", "-d")
	xz.Stdin = strings.NewReader(r.file(c.t, name))
	archive, err := xz.Output()
	if err != nil {
		c.t.Fatal(err)
	}
	c.expectWith(b, string(archive), ok(), "tar", "--xattrs", "-xf", "-", "-C", dir)
	b.Exec("sync", "-f", dir)
}

// checkFormat1 checks what format 1 added: keys with roles, the audit log, and containers on the cluster's network.
func (c *cluster) checkFormat1(r released) {
	master := c.Board(1)
	// A container's name has the hash of its spec, so another name means that an upgrade would recreate it.
	running := c.running(master, c.Board(2))
	for name := range strings.FieldsSeq(r.file(c.t, "containers.txt")) {
		if running["board1/"+name] == "" && running["board2/"+name] == "" {
			c.t.Errorf("%s is not among %v", name, running)
		}
	}
	var audit []any
	if err := json.Unmarshal([]byte(c.piccolo(master, ok(), "audit ls --limit 0 -o json").Out), &audit); err != nil {
		c.t.Fatal(err)
	}
	want := r.expected(c.t, "audit ls").([]any)
	first := int(want[0].(map[string]any)["sequence"].(float64)) // the release listed its last 100 entries
	audit = audit[min(len(audit), first-1):]
	if err := lacks("audit ls", want, audit[:min(len(audit), len(want))], nil); err != nil {
		c.t.Error(err)
	}
	c.piccolo(master, ok(), "audit verify")
	for _, call := range []struct{ key, path, status string }{
		{"bea.key", "/api/v1/apps/shop", "200"},
		{"ci.key", "/api/v1/apps/idle", "200"},
		{"ci.key", "/api/v1/apps/shop", "40[34]"},
		{"prometheus.key", "/metrics", "200"},
		{"gone.key", "/api/v1/apps", "401"},
	} {
		c.expect(master, ok("^"+call.status+"$"), "curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "--cacert", dataDir+"/ca.crt",
			"-H", "Authorization: Bearer "+strings.TrimSpace(r.file(c.t, call.key)), "https://10.77.0.11:7443"+call.path)
	}
}

// startFormat2 adds the backup target and an empty plain volume, and starts the daemons under systemd.
func (c *cluster) startFormat2(r released) {
	service, err := os.ReadFile("../../node/host/unit/piccolo.service")
	if err != nil {
		c.t.Fatal(err)
	}
	c.unpackReleased(c.Board(2), r, "usb.tar.xz", "/srv")
	for _, b := range c.Boards()[:2] {
		b.Exec("podman", "volume", "create", "--ignore", "piccolo-barn-uploads")
		b.WriteFile("/etc/systemd/system/piccolo.service", string(service))
		b.Exec("systemctl", "start", "piccolo")
	}
}

// checkFormat2 checks what format 2 added: a protected volume, its history, and both kinds of backup. The file "state"
// was written three times, and the snapshot has the first version.
func (c *cluster) checkFormat2(r released) {
	master := c.Board(1)
	master.WriteFile("/root/recovery.key", r.file(c.t, "recovery.key"))
	exports := func(volume, file, want string) {
		c.t.Helper()
		c.expect(master, ok(want), "bash", "-o", "pipefail", "-c", "piccolo volume export "+volume+" - | tar -xO ./"+file)
	}
	exports("barn/db", "state", "^third")
	exports("barn/db --snapshot first", "state", "^first")
	second := " --at " + strings.TrimSpace(r.file(c.t, "second.time"))
	for name, from := range map[string]string{"history": "", "backup": " --key /root/recovery.key"} {
		c.piccolo(master, ok(), "volume restore barn/db --as "+name+second+from)
		exports("piccolo-barn-"+name, "state", "^second")
	}
	c.piccolo(master, ok(), "volume restore barn/uploads --as archive --key /root/recovery.key"+second)
	exports("piccolo-barn-archive", "numbers", `(?s)^1\n.*\n20000\n`)
	c.piccolo(master, ok(), "backup now barn/db")
}

// checkFormat3 checks what format 3 added: project directories with their backups, the output of replaced containers, and
// a website's restrictions.
func (c *cluster) checkFormat3(r released) {
	master, sub := c.Board(1), c.Board(2)
	c.piccolo(master, ok(regexp.QuoteMeta("web: serving on [::]:8080")), "logs --previous mill/wheel")
	afterBackup := map[released]string{format3: "2026-12-30T08:12:00Z", format4: "2026-12-31T18:58:00Z", format5: "2027-01-09T19:22:30Z"}
	c.piccolo(master, ok(), "volume restore mill/sacks --as flour --from usb --key /root/recovery.key --at "+afterBackup[r])
	c.expect(master, ok(), "bash", "-o", "pipefail", "-c", "piccolo volume export piccolo-mill-flour - | tar -xO ./noise | cmp - /srv/piccolo-apps/mill/sacks/noise")
	for from, status := range map[*lab.Board]string{master: "403", sub: "401"} {
		c.Eventually(ready, "the website answers "+from.Name+" with "+status, func() error {
			got := from.Do("curl", "-sk", "--noproxy", "*", "-m", "20", "-o", "/dev/null", "-w", "%{http_code}",
				"--resolve", "mill.example.org:443:"+sub.Address(), "https://mill.example.org/").Out
			if strings.TrimSpace(got) != status {
				return fmt.Errorf("got %s", got)
			}
			return nil
		})
	}
}

// anonymousVolumes returns the names of the old copy and of the volume in use of dairy/cellar.
func (r released) anonymousVolumes() (old, current string) {
	if r == format4 {
		return "7ec570f4c3abb0df789cc11d98779fc556925ea0dbd1550b21a972b6c9f859fe",
			"a3f579f7cdaa9b408c89a7615ab3f189dc45ed92dabfa50938822334b9efafa3"
	}
	return "6fc4c42390c7952c5f9343999262835a6ba5d69a3977041ce8f89bd6e0facf66",
		"8626073a2cf281d77e397247d725fdc99398f4ae4102854bc165b08b9037b6c6"
}

// unpackVolumes creates the Podman volumes that format 4 refers to by their identity.
func (c *cluster) unpackVolumes(r released) {
	const storage = "/var/lib/containers/storage/volumes"
	master, sub := c.Board(1), c.Board(2)
	master.Exec("podman", "volume", "create", "piccolo-barn-uploads")
	old, current := r.anonymousVolumes()
	for _, name := range []string{"piccolo-barn-uploads", "piccolo-pail-milk", old, current} {
		sub.Exec("podman", "volume", "create", name)
	}
	c.unpackReleased(master, r, "volumes1.tar.xz", storage)
	c.unpackReleased(sub, r, "volumes2.tar.xz", storage)
}

// checkFormat4 checks what format 4 added: delivered files, directories in layers, anonymous volumes with their old
// copies, and the backups of a volume that was deleted and created again.
func (c *cluster) checkFormat4(r released) {
	master, sub := c.Board(1), c.Board(2)
	prints := func(command, want string) {
		c.t.Helper()
		c.expect(master, ok(want), "bash", "-o", "pipefail", "-c", command)
	}
	prints("piccolo cp dairy/churn:/recipes /root/recipes >&2 && cat /root/recipes/{butter,notes}", `^sweet\s+mine`)
	c.expect(sub, ok("/gone"), "find", "/srv/piccolo-apps/dairy", "-name", "gone")
	prints("piccolo cp dairy/churn:/album /root/album >&2 && find /root/album -type f | wc -l", `^1001\b`)
	prints("piccolo cp dairy/cellar:/data/state /root/state >&2 && cat /root/state", "^cellar-1")
	old, _ := r.anonymousVolumes()
	prints("piccolo volume export dairy/cellar-"+old[:8]+" - | tar -xO ./state", "^cellar-2")
	afterBackup := map[released]string{format4: "2026-12-31T19:00:00Z", format5: "2027-01-09T19:24:30Z"}
	c.piccolo(master, ok(), "volume restore pail/milk --as cream --from usb --key /root/recovery.key --at "+afterBackup[r])
	prints("piccolo volume export piccolo-pail-cream - | tar -xO ./state", "^fresh")
}

// checkFormat5 checks what format 5 added: kept projects, restored project directories, and the volumes of a removed node.
func (c *cluster) checkFormat5(r released) {
	master := c.Board(1)
	prints := func(command string, want ...string) {
		c.t.Helper()
		c.expect(master, ok(want...), "bash", "-o", "pipefail", "-c", command)
	}
	prints("piccolo app fetch loft /root/loft >&2 && cd /root/loft && cat compose.yaml .piccolo-project.env && ls extra.yaml site.env",
		"a comment that only the kept project has", "BALES=.?12")
	prints("piccolo cp loft/site:/pages /root/pages >&2 && ls /root/pages", `^1.md\s+3.md\s`)
	prints("piccolo volume export diary/days - | tar -xO ./today", "^monday")
	c.shows(master, "app show silo", "removed node board4")
	c.piccolo(master, ok(), "volume restore silo/grain --key /root/recovery.key --yes")
	prints("piccolo volume export silo/grain - | tar -xO", "wheat")
	for _, key := range []string{"emil.key", "dora.key"} {
		c.expect(master, ok("^200$"), "curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "--cacert", dataDir+"/ca.crt",
			"-H", "Authorization: Bearer "+strings.TrimSpace(r.file(c.t, key)), "https://10.77.0.11:7443/api/v1/apps")
	}
}

// expected returns what a command printed in the release.
func (r released) expected(t testing.TB, command string) (answer any) {
	t.Helper()
	text := r.file(t, "expected/"+strings.NewReplacer(" ", "-", "/", "_").Replace(command)+".json")
	// The releases wrongly called a volume protected whose writer is the only master, and which cannot fail over.
	onMaster := regexp.MustCompile(`"state": "protected",(\s*"writer": "board1")`)
	text = onMaster.ReplaceAllString(text, `"state": "unprotected", "cause": "no_quorum",$1`)
	// Today's message names the volume, and its command needs no --key.
	text = strings.ReplaceAll(text, " --key FILE`", "`")
	text = strings.ReplaceAll(text, "its volume was on", "its volume silo/grain was on")
	if err := json.Unmarshal([]byte(text), &answer); err != nil {
		t.Fatal(err)
	}
	return answer
}

// remembers says which events that the nodes had noted in the release a board does not know.
func (c *cluster) remembers(b *lab.Board, r released) error {
	type event struct {
		At, Kind, Node, Message string
		Sequence                int
	}
	var want, got []event
	if err := json.Unmarshal([]byte(r.file(c.t, "expected/events.json")), &want); err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(b.Do("piccolo", "events", "--limit", "0", "-o", "json").Out), &got); err != nil {
		return err
	}
	for _, e := range want {
		// The events of a removed node are deleted with it, and only the leader's memory still had them.
		ofRemovedNode := slices.ContainsFunc(want, func(o event) bool { return o.Kind == "NodeRemoved" && o.Node == e.Node })
		if e.Sequence > 0 && !ofRemovedNode && !slices.Contains(got, e) {
			return fmt.Errorf("%+v is not among %d events", e, len(got))
		}
	}
	return nil
}

// answers holds that a command says on a board what it said in the release.
func (c *cluster) answers(b *lab.Board, r released, words string) {
	c.t.Helper()
	c.Eventually(ready, words+" answers as in the release", func() error {
		out := b.Do(append([]string{"piccolo"}, append(strings.Fields(words), "-o", "json")...)...)
		var got any
		if err := json.Unmarshal([]byte(out.Out), &got); err != nil {
			return fmt.Errorf("%w: %s%s", err, out.Out, out.Err)
		}
		return lacks(words, r.expected(c.t, words), got, moving(words))
	})
}

// expired reports whether an entry is a token or a silence that has expired.
func expired(entry any) bool {
	fields, _ := entry.(map[string]any)
	text, _ := cmp.Or(fields["expires_at"], fields["until"]).(string)
	at, err := time.Parse(time.RFC3339, text)
	return err == nil && at.Before(time.Now())
}

// readOnly reports whether an entry is a read-only project path, which no release has listed.
func readOnly(entry any) bool {
	fields, _ := entry.(map[string]any)
	return fields["read_only"] == true
}

// lacks says what of want is not in got; objects there may have more.
func lacks(path string, want, got any, ignored []string) error {
	switch w := want.(type) {
	case map[string]any:
		g, _ := got.(map[string]any)
		for key, value := range w {
			if slices.Contains(ignored, key) {
				continue
			}
			if err := lacks(path+"."+key, value, g[key], ignored); err != nil {
				return err
			}
		}
	case []any:
		g, _ := got.([]any)
		w, g = slices.DeleteFunc(w, expired), slices.DeleteFunc(g, expired)
		if strings.HasSuffix(path, ".names") { // a service may have gained names
			g = slices.DeleteFunc(g, func(name any) bool { return !slices.Contains(w, name) })
		}
		if path == "volume ls" {
			g = slices.DeleteFunc(g, readOnly)
		}
		if len(g) != len(w) {
			return fmt.Errorf("%s has %d entries, not %d", path, len(g), len(w))
		}
		for i := range w {
			if err := lacks(fmt.Sprintf("%s[%d]", path, i), w[i], g[i], ignored); err != nil {
				return err
			}
		}
	default:
		if !reflect.DeepEqual(want, got) {
			return fmt.Errorf("%s is %v, want %v", path, got, want)
		}
	}
	return nil
}
