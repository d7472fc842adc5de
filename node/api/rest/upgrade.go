package rest

func (h *Handler) upgradeRoutes() []route {
	s := h.opts.Service
	return []route{
		{method: "GET", path: "/api/v1/upgrade", do: plainCall(s.Upgrade)},
		{method: "PUT", path: "/api/v1/upgrade", query: []string{"dry_run"}, do: byDryRun(withBody(s.PlanUpgrade), withBody(s.StartUpgrade))},
		{method: "POST", path: "/api/v1/upgrade/pause", do: plainCall(s.PauseUpgrade)},
		{method: "POST", path: "/api/v1/upgrade/resume", do: plainCall(s.ResumeUpgrade)},
		{method: "POST", path: "/api/v1/upgrade/back", query: []string{"dry_run"}, do: byDryRun(plainCall(s.PlanUndoUpgrade), plainCall(s.UndoUpgrade))},
	}
}

// byDryRun calls plan if the request sets dry_run, and change otherwise.
func byDryRun(plan, change func(call) error) func(call) error {
	return func(c call) error {
		dryRun, err := flag(c.Request, "dry_run")
		if err != nil {
			return err
		}
		if dryRun {
			return plan(c)
		}
		return change(c)
	}
}
