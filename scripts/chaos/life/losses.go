package life

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// crowdName is the app whose services compete for the boards in a run of losses.
	crowdName = "crowd"
	// lossesPerCrowd is the number of losses after which it gets other services.
	lossesPerCrowd = 5
)

// loseBoards cuts the power of one board after another, while the users only watch.
func (u *user) loseBoards() {
	u.alerting.Store(true)
	u.disturbed.Store(true)
	u.write("password", "secret")
	u.piccolo("secret create %s-password password", crowdName)
	for n := range u.Losses {
		u.createApps()
		if n%lossesPerCrowd == 0 {
			u.eachApp((*app).rearrange)
			u.deployCrowd()
		}
		require(operationEnd, poll(u.ctx, settleLimit, "all services of "+crowdName+" run", u.crowdRuns))
		u.eachApp(func(a *app) { a.resting.Store(true) })
		u.begin("lose a board")
		u.loseBoard(u.anyBoard(0))
		u.nodesReady()
		u.eachApp((*app).check)
		u.Say("%d of %d losses", n+1, u.Losses)
	}
	u.piccolo("app rm %s --yes", crowdName)
}

func (u *user) loseBoard(board string) {
	compare := u.takeForecast(board)
	u.log("# power cut: %s", board)
	switchOn := must(u.site.CutPower(board))
	compare()
	u.log("# the power returns")
	require(harness, switchOn())
}

// rearrange gives the website one or two replicas, and sometimes moves the data.
func (a *app) rearrange() {
	if replicas := 1 + a.random.IntN(2); replicas != a.want.replicas {
		a.want.replicas = replicas
		a.piccolo("app scale %s web=%d", a.name, replicas)
	}
	if a.oneIn(3) {
		a.piccolo("volume move %s %s --yes", a.dataRef(), a.otherBoard())
	}
	a.check()
}

// crowdFile takes the services, and crowdService a name and a line of Compose.
const (
	crowdFile = `name: crowd
secrets:
  password: {external: true, name: crowd-password}
services:
%s`
	crowdService = `  %s:
    image: ` + forgeAddress + `/first:1
    command: [/www/cgi-bin/app, web]
    secrets: [password]
    oom_score_adj: 1 # the default of a high priority needs a capability that a lab may lack
    %s
`
)

// deployCrowd replaces the crowd. Each of its large services fills a board, and two times in three no board is left.
func (u *user) deployCrowd() {
	services := map[string]string{
		"pinned":  fmt.Sprintf("x-piccolo: {pin: %s}", u.anyBoard(0)),
		"manager": "deploy: {placement: {constraints: [node.role==manager]}}",
	}
	switch u.random.IntN(8) {
	case 0:
		services["exclusive"] = "x-piccolo: {exclusive: true}"
	case 1:
		services["global"] = "deploy: {mode: global}"
	case 2:
		services["patient"] = "x-piccolo: {move_after: 5s}"
	case 3:
		services["dependent"] = "depends_on: [pinned]"
	}
	large := boardCount
	if u.oneIn(3) {
		large--
	}
	mebibytes := read[[]topology.Node](u.world, "nodes")[0].Resources.Memory * 6 / 10
	for i := range large {
		priority := []string{"low", "normal", "normal", "high"}[u.random.IntN(4)]
		services[fmt.Sprint("large", i+1)] = fmt.Sprintf(
			"x-piccolo: {priority: %s}\n    deploy: {resources: {reservations: {memory: %dM}}}", priority, mebibytes)
	}
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(services)) {
		fmt.Fprintf(&text, crowdService, name, services[name])
	}
	u.Note("%s: %q", crowdName, services)
	u.write("crowd.yaml", fmt.Sprintf(crowdFile, &text))
	u.command(admin, 0, "app rm --yes "+crowdName).expect(0, exitNotFound)
	u.piccolo("deploy -f crowd.yaml")
}

// crowdRuns fails unless each instance of the crowd runs, and on one board only.
func (u *user) crowdRuns() error {
	d := read[api.AppDetail](u.world, "apps/"+crowdName)
	if d.State != workload.AppRunning {
		return fmt.Errorf("it is %s: %s", d.State, d.Reason)
	}
	running, err := u.containers(u.site.Boards())
	if err != nil {
		return err
	}
	for _, in := range d.Instances {
		boards := running[crowdName+"/"+in.Service]
		runsOnce := slices.Contains(boards, in.NodeName) && (len(boards) == 1 || in.Service == "global")
		if in.State != workload.StateRunning || !runsOnce {
			return fmt.Errorf("%s is %s on %s, and has containers on %v", in.ID, in.State, in.NodeName, boards)
		}
	}
	return nil
}
