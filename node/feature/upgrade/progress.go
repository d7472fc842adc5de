package upgrade

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

const (
	// followEvery is the status polling interval. A stream would break whenever a master restarts.
	followEvery = time.Second
	// followTimeout is how long the masters may be unavailable beyond the gate's timeout, which allows a single master
	// to roll back.
	followTimeout = 3 * time.Minute
)

// follow prints the progress until the upgrade is no longer running. Interrupting it does not stop the upgrade.
func (f followFlags) follow(ctx context.Context, c op.Doer, u upgradeplan.Upgrade) (op.Output, error) {
	t := op.TerminalOf(ctx)
	reported := map[string]string{}
	lastResponse := time.Now()
	for _, s := range u.Steps {
		reported[s.Node] = stepText(s)
	}
	for !f.Detach && u.State == upgradeplan.UpgradeRunning {
		if !wake.Sleep(ctx, followEvery) {
			t.Note("The upgrade continues in the background. Run `piccolo upgrade pause` to pause it.")
			return op.Output{}, ctx.Err()
		}
		now, err := api.GetUpgrade.Call(ctx, c, op.None{})
		retryable := isKind(err, api.KindUnavailable, api.KindConflict, api.KindTooMany)
		if err != nil && (!retryable || time.Since(lastResponse) > time.Duration(u.Gate.Timeout)+followTimeout) {
			return op.Output{}, err
		} else if err != nil {
			continue
		}
		u = now
		lastResponse = time.Now()
		for _, s := range u.Steps {
			if text := stepText(s); reported[s.Node] != text && s.State != upgradeplan.StepWaiting {
				reported[s.Node] = text
				t.Note(s.Name + ": " + text)
			}
		}
		if reported[""] != u.Message && u.Message != "" && u.State == upgradeplan.UpgradeRunning {
			t.Note("Status: " + u.Message + ".")
		}
		reported[""] = u.Message
	}
	if u.State == upgradeplan.UpgradeStopped {
		return op.Output{}, &api.Error{
			Kind:    api.KindInternal,
			Message: u.Title() + " stopped at " + u.Message,
			Hint:    stoppedHint,
		}
	}
	return op.Output{Value: u, Text: summary(t, u)}, nil
}

const stoppedHint = "run `piccolo upgrade resume` to retry, or `piccolo upgrade back` to roll back"

func stepText(s upgradeplan.UpgradeStep) string {
	text := map[upgradeplan.StepState]string{
		upgradeplan.StepFetching:   "fetching the release",
		upgradeplan.StepPrepared:   "prepared",
		upgradeplan.StepInstalling: "installing and monitoring " + s.To,
		upgradeplan.StepDone:       "running " + s.To,
	}[s.State]
	return strings.TrimSuffix(cmp.Or(text, strings.ToLower(string(s.State)))+": "+s.Message, ": ")
}

func summary(t op.Terminal, u upgradeplan.Upgrade) string {
	var done, wanted int
	var left []string
	for _, s := range u.Steps {
		switch {
		case s.State == upgradeplan.StepDone:
			done++
			wanted++
		case s.State != upgradeplan.StepSkipped:
			wanted++
		case s.From != s.To:
			left = append(left, s.Name)
		}
	}
	if u.Back && len(u.Steps) == 0 {
		return "No node runs " + u.Version + " from the last upgrade: nothing to roll back."
	}
	text := fmt.Sprintf("T%s is %s: %d of %d nodes", u.Title()[1:], strings.ToLower(string(u.State)), done, wanted)
	if u.State == upgradeplan.UpgradeDone {
		text += " in " + t.Text(op.Span(u.EndedAt.Sub(u.StartedAt)))
	}
	if len(left) > 0 {
		text += "; skipped: " + strings.Join(left, ", ")
	}
	if (u.State == upgradeplan.UpgradeRunning || u.State == upgradeplan.UpgradePaused) && u.Message != "" {
		text += "; " + u.Message
	}
	return text + "."
}

func planPage(t op.Terminal, u upgradeplan.Upgrade) op.Output {
	out := op.Output{Value: u, Columns: []string{"BOARD", "ROLE", "FROM", "TO", "RESTARTS"}}
	boards := 0
	masters := 0
	masterRestarts := false
	for _, s := range u.Steps {
		if s.Role == topology.RoleMaster {
			masters++
		}
		if s.State == upgradeplan.StepSkipped {
			out.Rows = append(out.Rows, []any{s.Name, string(s.Role), s.From, "-", "nothing: " + s.Message})
			continue
		}
		boards++
		masterRestarts = masterRestarts || s.Role == topology.RoleMaster
		out.Rows = append(out.Rows, []any{s.Name, string(s.Role), s.From, s.To, s.Restarts})
	}
	if boards == 0 {
		out.Footer = append(out.Footer, "No nodes to upgrade to "+u.Version+".")
		return out
	}
	out.Footer = append(out.Footer, "Nodes are upgraded one at a time, "+
		"and each is monitored for "+t.Text(op.Span(u.Gate.Watch))+". All other containers keep running.")
	if u.Message != "" {
		out.Footer = append(out.Footer, "Status: "+u.Message+".")
	}
	if masterRestarts && masters < 3 {
		out.Footer = append(out.Footer, "The cluster cannot accept changes while its master restarts.")
	}
	if u.NewStore {
		out.Footer = append(out.Footer, "This release has a different etcd version. "+
			"Once all masters run it, going back requires a backup. Run `piccolo backup save` to create one.")
	}
	return out
}

func statusPage(t op.Terminal, u upgradeplan.Upgrade) op.Output {
	out := op.Output{
		Value:   u,
		Columns: []string{"BOARD", "ROLE", "FROM", "TO", "STATE", "REASON"},
		Footer:  []string{summary(t, u)},
	}
	for _, s := range u.Steps {
		out.Rows = append(out.Rows, []any{s.Name, string(s.Role), s.From, s.To, string(s.State), s.Message})
	}
	if u.State == upgradeplan.UpgradeStopped {
		out.Footer = append(out.Footer, stoppedHint)
	}
	return out
}
