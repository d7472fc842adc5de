package loss_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

const (
	volume  = "volumes: [data:/data]"
	oneCopy = "x-piccolo: {copies: 1}"
	pinned  = "x-piccolo: {pin: pi1}"
)

func TestQuorumNeedsAMajorityOfTheVoters(t *testing.T) {
	for masters, want := range map[int]string{
		1: "losing pi1 needs a person",
		2: "losing pi1 needs a person",
		3: "all services survive the loss of a node",
	} {
		if got := newCluster(t, 4, masters).Nodes().Summary; got != want {
			t.Errorf("with %d masters: got %q, want %q", masters, got, want)
		}
	}
	c := newCluster(t, 4, 3)
	c.board("pi3").Lost = true
	c.board("pi3").Node.Reasons = topology.Reasons{topology.ReasonUnreachable}
	if l := c.lose("pi1"); l.Quorum || l.Remedy.Text != "bring pi3 back" {
		t.Errorf("with a lost master: got %+v, want no quorum until pi3 is back", l)
	}
}

// TestRemedyRemovesItsWeakness applies the command and the line of Compose that the forecast for pi1 names.
func TestRemedyRemovesItsWeakness(t *testing.T) {
	others := func(change func(*placement.Board)) func(*cluster) {
		return func(c *cluster) {
			change(c.board("pi2"))
			change(c.board("pi3"))
		}
	}
	for name, test := range map[string]struct {
		masters int
		prepare func(*cluster)
		// The service has both lines at first, and the remedy replaces or removes the second.
		kept, replaced string
		cause          loss.Cause
		// byHand follows a remedy with this text, which has no command and no line.
		text   string
		byHand func(*cluster)
	}{
		"only master":               {masters: 1, cause: loss.NoQuorum},
		"master with a standby":     {masters: 2, cause: loss.NoQuorum},
		"volume":                    {masters: 3, kept: volume, cause: loss.NoCopy},
		"volume on the only master": {masters: 1, kept: volume, cause: loss.NoCopy},
		"directory":                 {masters: 3, kept: "volumes: [/srv/files:/data]", cause: loss.NoCopy},
		"pin": {
			masters: 3, replaced: pinned, cause: loss.Pinned,
			text: "remove `x-piccolo.pin` from service web",
		},
		"memory": {
			masters: 3, replaced: reserves(600), cause: loss.NoRoom,
			prepare: others(func(b *placement.Board) { b.Node.Resources.Memory = 512 }),
		},
		"processors": {
			masters: 3, replaced: "deploy: {resources: {reservations: {cpus: '2'}}}", cause: loss.NoRoom,
			prepare: others(func(b *placement.Board) { b.Node.Resources.CPU = 1 }),
		},
		"label": {
			masters: 3, kept: "deploy: {placement: {constraints: [node.labels.disk==ssd]}}", cause: loss.NoNode,
			prepare: func(c *cluster) { c.run("piccolo node label pi1 disk=ssd") },
		},
		"host name": {
			masters: 3, replaced: "deploy: {placement: {constraints: [node.hostname==pi1]}}", cause: loss.NoNode,
			text: "remove the constraint `node.hostname==pi1` from service web",
		},
		"device": {
			masters: 3, kept: "devices: [/dev/ttyUSB0]", cause: loss.NoNode,
			prepare: func(c *cluster) { c.board("pi1").Devices = []string{"/dev/ttyUSB0"} },
			text:    "attach the same devices to pi3",
			byHand:  func(c *cluster) { c.board("pi3").Devices = []string{"/dev/ttyUSB0"} },
		},
		"architecture": {
			masters: 3, kept: "platform: linux/arm64", cause: loss.NoNode,
			prepare: others(func(b *placement.Board) { b.Node.Platform.Arch = "amd64" }),
			text:    "add a node that can run service web",
			byHand:  func(c *cluster) { c.Boards = append(c.Boards, newCluster(c.t, 4, 0).Boards[3]) },
		},
		"maintenance": {
			masters: 3, cause: loss.NoNode,
			prepare: others(func(b *placement.Board) { b.Node.Status = topology.StatusMaintenance }),
		},
		"image": {
			masters: 3, cause: loss.NoImage,
			prepare: func(c *cluster) {
				c.MissingImages = map[string][]string{id("pi2"): {"localhost/web:1"}, id("pi3"): {"localhost/web:1"}}
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, test.masters)
			if test.prepare != nil {
				test.prepare(c)
			}
			c.deploy("shop", web(test.kept, test.replaced), "pi1")
			weak := c.lose("pi1").Services[0]
			if weak.Fate != loss.Down || weak.Cause != test.cause {
				t.Fatalf("got %+v, want down because of %s", weak, test.cause)
			}
			if strings.Contains(weak.Reason, "is lost") {
				t.Errorf("the reason is %q, but no node is lost yet", weak.Reason)
			}
			remedy := weak.Remedy
			if remedy.Command+remedy.Compose == "" && remedy.Text != test.text {
				t.Fatalf("the remedy is %q, want %q", remedy.Text, test.text)
			}
			if remedy.Command != "" {
				c.run(remedy.Command)
			}
			if test.byHand != nil {
				test.byHand(c)
			}
			if remedy.TopLevel {
				remedy.Compose = "\n" + remedy.Compose
			}
			c.deploy("shop", web(test.kept, remedy.Compose), "pi1")
			if l := c.lose("pi1"); l.ServicesSummary != "1 moves" || l.DataSummary != "nothing is lost" {
				t.Errorf("after %q: got %+v, want a move without a loss", remedy.Text, l)
			}
		})
	}
}

func TestReplicaAnswersOnlyIfItIsReady(t *testing.T) {
	c := newCluster(t, 2, 1)
	c.deploy("shop", web("deploy: {replicas: 2}"), "pi1", "pi2")
	c.want("pi1", "shop/web answers pi2")
	for instance, status := range c.board("pi2").Statuses {
		status.State = workload.StateBackOff
		c.board("pi2").Statuses[instance] = status
	}
	c.want("pi1", "shop/web down no_quorum")
}

func TestExclusiveServiceStopsWithTheQuorum(t *testing.T) {
	c := newCluster(t, 2, 1)
	c.deploy("shop", web("x-piccolo: {exclusive: true}"), "pi2")
	c.want("pi1", "shop/web down no_quorum")
	c.want("pi2", "shop/web moves pi1")
}

func TestHigherPriorityTakesTheRoom(t *testing.T) {
	c := newCluster(t, 2, 1)
	c.deploy("blog", web(reserves(600)), "pi1")
	c.deploy("shop", web(reserves(600), "x-piccolo: {priority: high}"), "pi2")
	c.want("pi2", "blog/web down no_room; shop/web moves pi1")
}

func TestServiceThatMovesFirstTakesTheRoom(t *testing.T) {
	c := newCluster(t, 2, 1)
	c.deploy("blog", web(reserves(440), "x-piccolo: {move_after: 5m}"), "pi2")
	c.deploy("shop", web(reserves(440)), "pi2")
	c.want("pi2", "blog/web down no_room; shop/web moves pi1")
}

func TestDisplacedServiceMovesBeforeOneThatWaits(t *testing.T) {
	c := newCluster(t, 3, 1)
	onlyFitsOnPi1 := "deploy: {resources: {reservations: {memory: 440M}}, placement: {constraints: [node.hostname!=pi2]}}"
	c.deploy("blog", web(reserves(440)), "pi1")
	c.deploy("wiki", web(reserves(440)), "pi2")
	c.deploy("shop", web(onlyFitsOnPi1, "x-piccolo: {priority: high}"), "pi3")
	c.deploy("late", web(reserves(440), "x-piccolo: {move_after: 5m}"), "pi3")
	c.want("pi3", "blog/web moves pi2; late/web down no_room; shop/web moves pi1")
}

func TestLaterMovePrefersTheImageThatAnEarlierOneBrought(t *testing.T) {
	c := newCluster(t, 3, 1)
	c.deploy("first", web("deploy: {placement: {constraints: [node.role==worker]}}"), "pi3")
	c.deploy("late", web("x-piccolo: {move_after: 5m}"), "pi3")
	c.want("pi3", "first/web moves pi2; late/web moves pi2")
}

func TestServiceMovesToTheNodeWithItsImage(t *testing.T) {
	for lacks, has := range map[string]string{"pi2": "pi3", "pi3": "pi2"} {
		c := newCluster(t, 3, 3)
		c.MissingImages = map[string][]string{id(lacks): {"localhost/web:1"}}
		c.deploy("shop", web(), "pi1")
		c.want("pi1", "shop/web moves "+has)
	}
}

func TestDependentsOfAServiceThatStaysDownAreImpaired(t *testing.T) {
	c := newCluster(t, 3, 3)
	c.deploy("shop", `services:
  api: {image: a, depends_on: [cache], x-piccolo: {pin: pi2}}
  cache: {image: a, depends_on: [db], x-piccolo: {pin: pi2}}
  db: {image: a, x-piccolo: {pin: pi1}}
  stats: {image: a, depends_on: {db: {condition: service_started, required: false}}, x-piccolo: {pin: pi2}}
`, "pi1", "pi2")
	c.want("pi1", "shop/api impaired pi2 dependency; shop/cache impaired pi2 dependency; shop/db down pinned")
}

func TestWebsiteWhoseLoginServiceStaysDownIsImpaired(t *testing.T) {
	c := newCluster(t, 3, 3)
	c.deploy("sso", "services: {auth: {image: a, x-piccolo: {pin: pi1}}}", "pi1")
	c.deploy("wiki", "services: {web: {image: a, x-piccolo: {pin: pi2, host: wiki.test, port: 80, forward_auth: 'http://auth.sso'}}}", "pi2")
	for _, fate := range c.lose("pi1").Endpoints {
		if fate.Name == "wiki.test" && fate.Fate == "impaired" && !strings.Contains(fmt.Sprint(fate), "sso") {
			return
		}
	}
	t.Errorf("got %+v, want an impaired website that does not name the other app", c.lose("pi1").Endpoints)
}

func TestDataFollowsOnlyWithACurrentCopyAndAQuorum(t *testing.T) {
	c := newCluster(t, 3, 1)
	c.deploy("shop", web(volume, "x-piccolo: {copies: 2}"), "pi1")
	c.want("pi1", "shop/web down no_quorum; shop/data safe pi2 no_quorum")
	c.want("pi2", "shop/data stays pi1")
	c.run(c.lose("pi1").Data[0].Remedy.Command)
	c.want("pi1", "shop/web moves pi2; shop/data follows pi2")
	c.board("pi3").Node.Contested = true
	c.want("pi1", "shop/web moves pi2; shop/data safe pi2 contested")
	c.Disks[0].Successors = nil
	c.want("pi1", "shop/web down copy_behind; shop/data behind pi2 copy_behind")
}

func TestCopyInMaintenanceHandsTheDiskOn(t *testing.T) {
	c := newCluster(t, 3, 3)
	c.deploy("shop", web(volume, oneCopy), "pi1")
	c.board("pi2").Node.Status = topology.StatusMaintenance
	c.want("pi1", "shop/web moves pi3; shop/data follows pi3")
	c.board("pi3").Node.Status = topology.StatusMaintenance
	c.want("pi1", "shop/web down no_node; shop/data safe pi2 no_node")
}

func TestWritesWaitForACopyOnTheOnlyMaster(t *testing.T) {
	c := newCluster(t, 2, 1)
	c.deploy("shop", web(volume, oneCopy), "pi2")
	c.want("pi1", "shop/web down no_quorum; shop/data stays pi2")
}

func TestPlainDirectoryKeepsAServiceFromItsCopy(t *testing.T) {
	c := newCluster(t, 3, 3)
	file := strings.Replace(web("volumes: [data:/data, /srv/files:/files]"), "data: {}", "data: {"+oneCopy+"}", 1)
	c.deploy("shop", file, "pi1")
	c.want("pi1", "shop/web down no_copy; shop/data safe pi2 no_copy; shop/files lost no_copy")
	for i := range c.Boards {
		c.Boards[i].Shares = workload.Shares{"/srv": "nas:/srv"}
	}
	c.want("pi1", "shop/web moves pi2; shop/data follows pi2")
}

func TestBackupCountsIfItExistsAndOutlastsTheNode(t *testing.T) {
	noon := time.Date(2026, 5, 17, 12, 0, 0, 0, time.UTC)
	for name, test := range map[string]struct {
		targetOn string
		at       time.Time
		want     loss.Fate
	}{
		"on a server":      {at: noon, want: loss.FromBackup},
		"on another node":  {targetOn: "pi2", at: noon, want: loss.FromBackup},
		"on the same node": {targetOn: "pi1", at: noon, want: loss.Lost},
		"not made yet":     {want: loss.Lost},
	} {
		c := newCluster(t, 3, 3)
		c.deploy("shop", web(volume, "x-piccolo: {backup: shelf}"), "pi1")
		c.BackupTargets = map[string]string{"shelf": test.targetOn}
		c.Backups = map[string]loss.Backup{"piccolo-shop-data": {At: test.at}}
		got := c.lose("pi1").Data[0]
		if got.Fate != test.want || got.BackupAt.Equal(noon) != (test.want == loss.FromBackup) {
			t.Errorf("a backup %s: got %+v, want %s", name, got, test.want)
		}
		if summary := c.lose("pi1").DataSummary; strings.Contains(summary, "no backup elsewhere") != (test.targetOn == "pi1") {
			t.Errorf("a backup %s is summarized as %q", name, summary)
		}
	}
}

func TestEndpointsFollowTheirServiceOrTheirSubnet(t *testing.T) {
	c := newCluster(t, 2, 1)
	c.deploy("shop", web("ports: ['8080:80']"), "pi2")
	c.Targets[0].Wanted.Services[0].Web = &workload.Web{Host: "shop.example.org", Port: 80}
	c.Addresses = []workload.ClusterAddress{
		{Address: netip.MustParseAddr("192.0.2.1"), Holder: "pi2", Nodes: []string{"pi1", "pi2"}},
		{Address: netip.MustParseAddr("198.51.100.1"), Holder: "pi2", Nodes: []string{"pi2"}},
	}
	c.want("pi1", "")
	c.want("pi2", "shop/web moves pi1; 192.0.2.1 moves pi1; 198.51.100.1 down no_node; "+
		"8080/tcp moves pi1; shop.example.org moves pi1")
}

func TestSiteTakesAllItsCopies(t *testing.T) {
	c := newCluster(t, 3, 1)
	c.run("piccolo node label pi2 site=barn && piccolo node label pi3 site=barn")
	c.deploy("shop", web(volume, oneCopy), "pi2")
	if got, want := brief(c.Sites()[0]), "shop/web down no_copy; shop/data lost no_copy"; got != want {
		t.Errorf("the loss of the barn: got %s, want %s", got, want)
	}
}

func TestDrainedNodeKeepsOnlyWhatCannotMove(t *testing.T) {
	c := newCluster(t, 3, 3)
	c.deploy("blog", web(pinned), "pi1")
	c.deploy("shop", web(volume, oneCopy), "pi1")
	c.Cluster = c.Drained(id("pi1"))
	c.want("pi1", "blog/web down pinned; shop/data stays pi2")
}

func encode(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestForecastChangesNothing(t *testing.T) {
	c := newCluster(t, 3, 3)
	c.deploy("blog", web(reserves(600)), "pi3")
	c.deploy("shop", web(reserves(600), volume, oneCopy), "pi1")
	before := encode(t, c.Cluster)
	c.Nodes()
	c.Sites()
	c.Drained(id("pi1"))
	if after := encode(t, c.Cluster); after != before {
		t.Errorf("the cluster changed:\n got %s\nwant %s", after, before)
	}
}

type limitedTo string

func (limitedTo) Limited() bool          { return true }
func (l limitedTo) Sees(app string) bool { return app == string(l) }

func TestLimitedUserLearnsNothingAboutOtherApps(t *testing.T) {
	c := newCluster(t, 2, 1)
	c.deploy("hidden", web("ports: ['8080:80']", volume), "pi1")
	c.deploy("shop", web("ports: ['8080:80']"), "pi2")
	all := c.Nodes()
	if got := encode(t, all.Visible(limitedTo("shop"))); strings.Contains(got, "hidden") || !strings.Contains(got, "in use") {
		t.Errorf("got %s, want the port's conflict without the other app", got)
	}
	if got := all.Nodes[1].Services[0].Reason; !strings.Contains(got, "hidden") {
		t.Errorf("an administrator gets %q, want the other app's instance", got)
	}
}

func TestWarningsNameOnlyWhatBecomesLessSafe(t *testing.T) {
	const backup = "x-piccolo: {backup: nas}"
	for name, test := range map[string]struct {
		masters             int
		before, after, want string
	}{
		"new app without copies": {masters: 3, after: web(volume)},
		"known weakness":         {masters: 1, before: web(volume, oneCopy), after: web(volume, oneCopy)},
		"working copies":         {masters: 3, before: web(volume), after: web(volume, oneCopy)},
		"copies without masters": {masters: 1, after: web(volume, oneCopy), want: "the copies of shop/data need a person"},
		"new pin":                {masters: 3, before: web(), after: web(pinned), want: "shop/web now stops working"},
		"copies removed":         {masters: 3, before: web(volume, oneCopy), after: web(volume), want: "is now lost"},
		"copies replaced":        {masters: 3, before: web(volume, oneCopy), after: web(volume, backup), want: "restored"},
		"backup removed":         {masters: 1, before: web(volume, backup), after: web(volume), want: "is now lost"},
	} {
		c := newCluster(t, 3, test.masters)
		if test.before != "" {
			c.deploy("shop", test.before, "pi1")
		}
		before := c.Nodes()
		c.deploy("shop", test.after, "pi1")
		got := loss.Warnings(before, c.Nodes())
		if len(got) != min(len(test.want), 1) || !strings.Contains(fmt.Sprint(got), test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestUnprotectedOmitsCopiedSavedAndExpendableData(t *testing.T) {
	for definition, want := range map[string][]string{
		"":                            {"shop/data"},
		"x-piccolo: {copies: 0}":      {"shop/data"},
		oneCopy:                       nil,
		"x-piccolo: {backup: nas}":    nil,
		"x-piccolo: {floating: true}": nil,
		"driver_opts: {type: nfs, o: addr=192.0.2.1, device: ':/srv'}": nil,
	} {
		file := strings.Replace(web("volumes: [data:/data, '/srv/conf:/conf:ro']"), "data: {}", "data: {"+definition+"}", 1)
		if got := loss.Unprotected(load(t, "shop", file)); !slices.Equal(got, want) {
			t.Errorf("a volume with %q: got %v, want %v", definition, got, want)
		}
	}
}

func BenchmarkTenNodesWith250Apps(b *testing.B) {
	c := newCluster(b, 10, 3)
	kinds := []workload.App{load(b, "a", web(reserves(20))), load(b, "a", web(volume)), load(b, "a", web("deploy: {replicas: 2}"))}
	for i := range 250 {
		app := kinds[i%len(kinds)]
		app.Name, app.Revision = fmt.Sprint("app", i), 1
		c.Targets = append(c.Targets, placement.Target{Record: workload.AppRecord{Name: app.Name, Revision: 1}, Wanted: app})
	}
	c.Situation = c.Settled()
	for b.Loop() {
		c.Nodes()
	}
}

func TestServiceThatIsDownIsNoSurvivor(t *testing.T) {
	for _, test := range []struct {
		masters, down int
		want          string
	}{
		{masters: 3, down: 0, want: "all services survive the loss of a node"},
		{masters: 3, down: 1, want: "1 service is already down; all others survive the loss of a node"},
		{masters: 3, down: 2, want: "2 services are already down; all others survive the loss of a node"},
		{masters: 1, down: 1, want: "losing pi1 needs a person"},
	} {
		c := newCluster(t, 4, test.masters)
		for n := range test.down {
			c.deploy(fmt.Sprint("app", n), web("x-piccolo: {pin: pi4}"), "pi4")
		}
		c.board("pi4").Lost = true
		if got := c.Nodes().SummaryWithOutages(test.down); got != test.want {
			t.Errorf("%d masters, %d down: got %q, want %q", test.masters, test.down, got, test.want)
		}
	}
}
