package rest

import (
	"net/http"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

const (
	// sessionsPath needs no authentication, because the request body carries a password.
	sessionsPath = "/api/v1/sessions"
	// maxSignIn is the maximum size of a sign-in request, in bytes.
	maxSignIn = 4 << 10
)

// operatorRoutes returns the routes for users, the audit log, alerts and metrics.
func (h *Handler) operatorRoutes() []route {
	s := h.opts.Service
	return []route{
		{method: "GET", path: "/api/v1/users", do: plainCall(s.ListUsers)},
		{method: "POST", path: "/api/v1/users", do: creating(s.AddUser, func(u api.User) string { return u.Name })},
		{method: "PATCH", path: "/api/v1/users/{name}", do: h.patchUser},
		{method: "DELETE", path: "/api/v1/users/{name}", do: actOn("name", s.RemoveUser)},
		{method: "GET", path: "/api/v1/keys", do: plainCall(s.ListKeys)},
		{method: "POST", path: "/api/v1/keys", do: creating(s.CreateKey, func(k api.Key) string { return k.ID })},
		{method: "DELETE", path: "/api/v1/keys/{id}", do: actOn("id", s.RemoveKey)},
		{method: "POST", path: sessionsPath, open: true, do: h.signIn},
		{method: "GET", path: "/api/v1/audit", do: h.audit},
		{method: "GET", path: "/api/v1/audit/verify", do: plainCall(s.VerifyAudit)},
		{method: "POST", path: "/api/v1/alerts/{id}/ack", do: byPath("id", s.Acknowledge)},
		{method: "GET", path: "/api/v1/alerting", do: plainCall(s.AlertConfig)},
		{method: "PUT", path: "/api/v1/alerting", query: []string{"dry_run"}, do: h.putAlertConfig},
		{method: "POST", path: "/api/v1/alerting/channels/{name}/test", leader: true, do: byPath("name", s.TestChannel)},
		{method: "GET", path: "/api/v1/silences", do: plainCall(s.ListSilences)},
		{method: "POST", path: "/api/v1/silences", do: creating(s.AddSilence, func(x alerting.Silence) string { return x.ID })},
		{method: "DELETE", path: "/api/v1/silences/{id}", do: actOn("id", s.RemoveSilence)},
		{method: "GET", path: "/api/v1/health", do: plainCall(s.Health)},
		{method: "GET", path: "/api/v1/usage", do: h.usage},
		{method: "GET", path: "/api/v1/prometheus/targets", do: h.scrapeTargets},
		{method: "GET", path: "/api/v1/nodes/{id}/instances/{instance}/metrics", do: h.scrape},
	}
}

func (h *Handler) patchUser(c call) error {
	body, err := readBody(c, maxBody, "application/merge-patch+json", "application/json")
	if err != nil {
		return err
	}
	var patch api.UserPatch
	if err := unmarshal(body, &patch); err != nil {
		return err
	}
	u, err := h.opts.Service.PatchUser(c.Context(), c.principal, c.PathValue("name"), patch)
	return answer(c, u, err)
}

func (h *Handler) signIn(c call) error {
	body, err := readBody(c, maxSignIn, "application/json")
	if err != nil {
		return err
	}
	var r api.SignInRequest
	if err := unmarshal(body, &r); err != nil {
		return err
	}
	session, err := h.opts.Service.SignIn(c.Context(), r)
	return answer(c, session, err)
}

func (h *Handler) audit(c call) error {
	values := c.URL.Query()
	limit, since, err := limitAndSince(c, "list audit entries")
	if err != nil {
		return err
	}
	list, err := h.opts.Service.AuditEntries(c.Context(), c.principal, api.AuditQuery{User: values.Get("user"), App: values.Get("app"), Since: since, Limit: limit})
	return answer(c, list, err)
}

// limitAndSince parses the limit and since parameters. Each is zero if absent.
func limitAndSince(c call, doing string) (limit int, since time.Time, err error) {
	values := c.URL.Query()
	if text := values.Get("limit"); text != "" {
		if limit, err = strconv.Atoi(text); err != nil {
			return 0, since, api.Invalidf("%s: limit %q is not an integer", doing, topology.Shorten(text))
		}
	}
	if text := values.Get("since"); text != "" {
		if since, err = time.Parse(time.RFC3339, text); err != nil {
			return 0, since, api.Invalidf("%s: since %q is not a time such as 2026-05-04T12:00:00Z", doing, topology.Shorten(text))
		}
	}
	return limit, since, nil
}

func (h *Handler) putAlertConfig(c call) error {
	dryRun, err := flag(c.Request, "dry_run")
	if err != nil {
		return err
	}
	var config alerting.Config
	if err := decodeJSON(c, &config); err != nil {
		return err
	}
	config, err = h.opts.Service.PutAlertConfig(c.Context(), c.principal, config, dryRun)
	return answer(c, config, err)
}

func (h *Handler) usage(c call) error {
	span := time.Hour
	if text := c.URL.Query().Get("last"); text != "" {
		var err error
		if span, err = time.ParseDuration(text); err != nil {
			return api.Invalidf("parameter last: %q is not a duration such as 24h", topology.Shorten(text))
		}
	}
	list, err := h.opts.Service.NodeHistory(c.Context(), c.principal, span)
	return answer(c, list, err)
}

func (h *Handler) scrapeTargets(c call) error {
	list, err := h.opts.Service.ScrapeTargets(c.principal, c.Host)
	return answer(c, list, err)
}

// scrape forwards an app's metrics, always as plain text regardless of the content.
func (h *Handler) scrape(c call) error {
	out := &lazyText{w: c.w}
	err := h.opts.Service.Scrape(c.Context(), c.principal, c.PathValue("id"), c.PathValue("instance"), out)
	switch {
	case err == nil:
		_, _ = out.Write(nil) // fails only if the client is gone
	case out.begun:
		panic(http.ErrAbortHandler) // the only way to signal a partial response to Prometheus
	}
	return err
}

// lazyText delays the headers until the first write, so that an earlier error gets a normal error response.
type lazyText struct {
	w     http.ResponseWriter
	begun bool
}

func (t *lazyText) Write(b []byte) (int, error) {
	if !t.begun {
		t.begun = true
		t.w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	}
	return t.w.Write(b)
}
