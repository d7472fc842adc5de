package rest

import (
	"context"
	_ "embed"
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"slices"
	"strconv"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

//go:embed openapi.yaml
var openAPI []byte

// routes returns all API routes. They must match openapi.yaml.
func (h *Handler) routes() []route {
	s := h.opts.Service
	return slices.Concat(h.declaredRoutes(), h.appRoutes(), h.fileRoutes(), h.imageRoutes(), h.clusterRoutes(), h.operatorRoutes(), h.upgradeRoutes(), h.consoleRoutes(), []route{
		{method: "GET", path: "/api/v1/status", do: plainCall(s.Status)},
		{method: "GET", path: "/api/v1/version", do: h.version},
		{method: "GET", path: "/api/v1/nodes", do: plainCall(s.Nodes)},
		{method: "POST", path: registerPath, open: true, do: h.register},
		{method: "GET", path: "/api/v1/nodes/{id}", do: byPath("id", s.Node)},
		{method: "PATCH", path: "/api/v1/nodes/{id}", do: h.patchNode},
		{method: "DELETE", path: "/api/v1/nodes/{id}", do: byPath("id", s.RemoveNode)},
		{method: "GET", path: "/api/v1/nodes/{id}/plan", do: byPath("id", s.NodePlan)},
		{method: "GET", path: "/api/v1/nodes/{id}/drain", do: byPath("id", s.Drain)},
		{method: "GET", path: "/api/v1/nodes/{id}/containers", do: h.containers},
		{method: "GET", path: "/api/v1/containers", do: h.containers},
		{method: "GET", path: "/api/v1/nodes/{id}/containers/{container}/logs", do: h.logs},
		{method: "POST", path: "/api/v1/nodes/{id}/containers/{container}/exec", do: h.exec},
		{method: "GET", path: "/api/v1/logs", do: h.appLogs},
		{method: "GET", path: "/api/v1/topology", do: plainCall(s.Topology)},
		{method: "PUT", path: "/api/v1/topology", do: h.putTopology},
		{method: "GET", path: "/api/v1/alerts", do: plainCall(s.Alerts)},
		{method: "DELETE", path: "/api/v1/alerts/{id}", do: actOn("id", s.AcknowledgeAlert)},
		{method: "GET", path: "/api/v1/events", do: h.events},
		{method: "GET", path: "/api/v1/watch", do: h.watch},
		{method: "GET", path: "/api/v1/tokens", do: plainCall(s.ListTokens)},
		{method: "POST", path: "/api/v1/tokens", do: creating(s.CreateToken, func(t api.TokenCreated) string { return t.ID })},
		{method: "DELETE", path: "/api/v1/tokens/{id}", do: actOn("id", s.DeleteToken)},
		{method: "GET", path: "/api/v1/expected-nodes", do: plainCall(s.ListExpectedNodes)},
		{method: "PUT", path: "/api/v1/expected-nodes", do: withBody(s.ExpectNode)},
		{method: "DELETE", path: "/api/v1/expected-nodes/{name}", do: actOn("name", s.DeleteExpectedNode)},
		{method: "GET", path: "/api/v1/admins", do: plainCall(s.ListAdminTokens)},
		{method: "POST", path: "/api/v1/admins", do: creating(s.CreateAdminToken, func(t api.AdminTokenCreated) string { return t.ID })},
		{method: "DELETE", path: "/api/v1/admins/{id}", do: actOn("id", s.DeleteAdminToken)},
		{method: "GET", path: "/api/v1/backups", do: plainCall(s.ListBackups)},
		{method: "POST", path: "/api/v1/backups", do: h.saveBackup},
		{method: "PUT", path: "/api/v1/backups/key", do: withBody(s.SetRecoveryKey)},
		{method: "POST", path: "/api/v1/self/leave", do: h.leave},
		{method: "GET", path: "/api/v1/self/recovery", do: plainCall(s.RecoveryOutlook)},
		{method: "POST", path: "/api/v1/self/recovery", do: h.recover},
		{method: "GET", path: "/api/v1/openapi.yaml", open: true, do: h.openAPI},
		{method: "GET", path: "/healthz", open: true, do: h.healthz},
		{method: "GET", path: "/readyz", open: true, do: h.readyz},
		{method: "GET", path: "/metrics", do: h.metricsPage},
	})
}

func (h *Handler) appRoutes() []route {
	s := h.opts.Service
	return []route{
		{method: "GET", path: "/api/v1/apps", do: plainCall(s.Apps)},
		{method: "GET", path: "/api/v1/apps/{app}", do: byPath("app", s.App)},
		{method: "PUT", path: "/api/v1/apps/{app}", query: []string{"dry_run", "changes"}, do: h.putApp},
		{method: "DELETE", path: "/api/v1/apps/{app}", do: actOn("app", s.RemoveApp)},
		{method: "GET", path: "/api/v1/apps/{app}/revisions", do: byPath("app", s.Revisions)},
		{method: "POST", path: "/api/v1/apps/{app}/rollback", do: h.rollBack},
		{method: "POST", path: "/api/v1/apps/{app}/scale", do: h.scale},
		{method: "POST", path: "/api/v1/apps/{app}/restart", do: h.restartApp},
		{method: "POST", path: "/api/v1/apps/{app}/stop", do: h.stopApp},
		{method: "POST", path: "/api/v1/apps/{app}/start", query: []string{"empty"}, do: h.startApp},
		{method: "GET", path: "/api/v1/instances", do: byQuery("app", s.Instances)},
		{method: "GET", path: "/api/v1/volumes", do: byQuery("app", s.Volumes)},
		{method: "GET", path: "/api/v1/network", do: plainCall(s.Network)},
		{method: "GET", path: "/api/v1/network/links", do: plainCall(s.NetworkLinks)},
		{method: "GET", path: "/api/v1/addresses", do: plainCall(s.ClusterAddresses)},
		{method: "PUT", path: "/api/v1/addresses/{address}", query: []string{"follow"}, do: h.putAddress},
		{method: "DELETE", path: "/api/v1/addresses/{address}", do: actOn("address", s.RemoveAddress)},
	}
}

func (h *Handler) clusterRoutes() []route {
	s := h.opts.Service
	return []route{
		{method: "GET", path: "/api/v1/clusters", leader: true, do: plainCall(s.ListClusters)},
		{method: "POST", path: clusterPath, open: true, leader: true, do: h.registerCluster},
		{method: "GET", path: "/api/v1/clusters/{cluster}", leader: true, do: byPath("cluster", s.ShowCluster)},
		{method: "DELETE", path: "/api/v1/clusters/{cluster}", leader: true, do: actOn("cluster", s.RemoveCluster)},
		{method: "GET", path: "/api/v1/clusters/{cluster}/session", open: true, leader: true, do: h.clusterSession},
		{method: "DELETE", path: "/api/v1/clusters/{cluster}/session", open: true, leader: true, do: h.endClusterSession},
		{method: "PATCH", path: "/api/v1/clusters/{cluster}", leader: true, do: h.patchCluster},
		{method: "GET", path: "/api/v1/cluster-apps", leader: true, do: plainCall(s.ListClusterApps)},
		{method: "PUT", path: "/api/v1/cluster-apps/{app}", leader: true, do: h.putClusterApp},
		{method: "DELETE", path: "/api/v1/cluster-apps/{app}", leader: true, do: actOn("app", s.RemoveClusterApp)},
		{method: "PUT", path: "/api/v1/parent", leader: true, do: withBody(s.JoinParent)},
		{method: "DELETE", path: "/api/v1/parent", leader: true, do: h.leaveParent},
	}
}

func (h *Handler) fileRoutes() []route {
	of := func(kind workload.FileKind, do func(*Handler, call, workload.FileKind) error) func(call) error {
		return func(c call) error { return do(h, c, kind) }
	}
	return []route{
		{method: "GET", path: "/api/v1/secrets", do: of(workload.KindSecret, (*Handler).files)},
		{method: "PUT", path: "/api/v1/secrets/{name}", query: []string{"dry_run"}, do: of(workload.KindSecret, (*Handler).putFile)},
		{method: "DELETE", path: "/api/v1/secrets/{name}", do: of(workload.KindSecret, (*Handler).removeFile)},
		{method: "GET", path: "/api/v1/configs", do: of(workload.KindConfig, (*Handler).files)},
		{method: "GET", path: "/api/v1/configs/{name}", do: byPath("name", h.opts.Service.ShowConfig)},
		{method: "PUT", path: "/api/v1/configs/{name}", query: []string{"dry_run"}, do: of(workload.KindConfig, (*Handler).putFile)},
		{method: "DELETE", path: "/api/v1/configs/{name}", do: of(workload.KindConfig, (*Handler).removeFile)},
	}
}

func (h *Handler) imageRoutes() []route {
	s := h.opts.Service
	return []route{
		{method: "GET", path: "/api/v1/images", do: byQuery("ref", s.ListImages)},
		{method: "PUT", path: "/api/v1/images", do: withBody(s.PutImage)},
		{method: "POST", path: "/api/v1/images/prune", do: plainCall(s.PruneImages)},
		{method: "GET", path: "/api/v1/images/{id}", do: h.image},
		{method: "DELETE", path: "/api/v1/images/{id}", do: actOn("id", s.RemoveImage)},
		{method: "GET", path: "/api/v1/blobs/{digest}", do: h.blob},
		{method: "PATCH", path: "/api/v1/blobs/{digest}", query: []string{"offset", "size"}, do: h.writeBlob},
		{method: "GET", path: "/api/v1/blobs/{digest}/upload", do: h.blobUpload},
		{method: "POST", path: "/api/v1/blobs/{digest}/sources", do: h.blobSources},
	}
}

// The following functions adapt service operations to route handlers.

// plainCall responds with the result of an operation.
func plainCall[T any](do func(context.Context, auth.Principal) (T, error)) func(call) error {
	return func(c call) error {
		value, err := do(c.Context(), c.principal)
		return answer(c, value, err)
	}
}

// byPath is like plainCall for an operation that takes a path parameter.
func byPath[T any](part string, do func(context.Context, auth.Principal, string) (T, error)) func(call) error {
	return func(c call) error {
		value, err := do(c.Context(), c.principal, c.PathValue(part))
		return answer(c, value, err)
	}
}

// byQuery is like plainCall for an operation that takes a query parameter, "" if absent.
func byQuery[T any](parameter string, do func(context.Context, auth.Principal, string) (T, error)) func(call) error {
	return func(c call) error {
		value, err := do(c.Context(), c.principal, c.URL.Query().Get(parameter))
		return answer(c, value, err)
	}
}

// withBody is like plainCall for an operation that takes the JSON body.
func withBody[In, Out any](do func(context.Context, auth.Principal, In) (Out, error)) func(call) error {
	return func(c call) error {
		var in In
		if err := decodeJSON(c, &in); err != nil {
			return err
		}
		out, err := do(c.Context(), c.principal, in)
		return answer(c, out, err)
	}
}

// creating is like withBody for an operation that creates a resource. It responds with 201 and a Location header.
func creating[In, Out any](do func(context.Context, auth.Principal, In) (Out, error), id func(Out) string) func(call) error {
	return func(c call) error {
		var in In
		if err := decodeJSON(c, &in); err != nil {
			return err
		}
		created, err := do(c.Context(), c.principal, in)
		if err != nil {
			return err
		}
		c.w.Header().Set("Location", c.URL.Path+"/"+url.PathEscape(id(created)))
		return c.json(http.StatusCreated, created)
	}
}

// actOn is like byPath for an operation without a result.
func actOn(part string, do func(context.Context, auth.Principal, string) error) func(call) error {
	return func(c call) error { return noContent(c, do(c.Context(), c.principal, c.PathValue(part))) }
}

func (h *Handler) putAddress(c call) error {
	return noContent(c, h.opts.Service.AddAddress(c.Context(), c.principal, c.PathValue("address"), c.URL.Query().Get("follow")))
}

// answer returns err if it is not nil, and otherwise responds with value.
func answer[T any](c call, value T, err error) error {
	if err != nil {
		return err
	}
	return c.json(http.StatusOK, value)
}

// noContent returns err if it is not nil, and otherwise responds with 204.
func noContent(c call, err error) error {
	if err != nil {
		return err
	}
	c.w.WriteHeader(http.StatusNoContent)
	return nil
}

func (h *Handler) version(c call) error {
	return c.json(http.StatusOK, api.Version{
		Version: h.opts.Service.Self.Status().Version,
		API:     []string{"v1"},
		Go:      runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH,
	})
}

func (h *Handler) patchNode(c call) error {
	patch, err := decodePatch(c)
	if err != nil {
		return err
	}
	n, err := h.opts.Service.PatchNode(c.Context(), c.principal, c.PathValue("id"), patch)
	return answer(c, n, err)
}

func (h *Handler) containers(c call) error {
	stats, err := flag(c.Request, "stats")
	if err != nil {
		return err
	}
	list, err := h.opts.Service.Containers(c.Context(), c.principal, c.PathValue("id"), stats)
	return answer(c, list, err)
}

func (h *Handler) putApp(c call) error {
	dryRun, err := flag(c.Request, "dry_run")
	if err != nil {
		return err
	}
	var app workload.App
	if err := decodeJSON(c, &app); err != nil {
		return err
	}
	if name := c.PathValue("app"); app.Name != name {
		return api.Invalidf("deploy %.80s: the app in the request is named %.80q", name, app.Name)
	}
	if dryRun {
		d, err := h.opts.Service.TryDeploy(c.Context(), c.principal, app, c.URL.Query()["changes"])
		return answer(c, d, err)
	}
	d, err := h.opts.Service.Deploy(c.Context(), c.principal, app)
	return answer(c, d, err)
}

func (h *Handler) rollBack(c call) error {
	var request struct {
		Revision int `json:"revision"`
	}
	if err := decodeJSON(c, &request); err != nil {
		return err
	}
	d, err := h.opts.Service.RollBack(c.Context(), c.principal, c.PathValue("app"), request.Revision)
	return answer(c, d, err)
}

func (h *Handler) scale(c call) error {
	var replicas map[string]int
	if err := decodeJSON(c, &replicas); err != nil {
		return err
	}
	d, err := h.opts.Service.Scale(c.Context(), c.principal, c.PathValue("app"), replicas)
	return answer(c, d, err)
}

func (h *Handler) restartApp(c call) error {
	var request struct {
		Services []string `json:"services"`
	}
	if err := decodeJSON(c, &request); err != nil {
		return err
	}
	d, err := h.opts.Service.RestartApp(c.Context(), c.principal, c.PathValue("app"), request.Services)
	return answer(c, d, err)
}

func (h *Handler) stopApp(c call) error {
	d, err := h.opts.Service.StopApp(c.Context(), c.principal, c.PathValue("app"), true)
	return answer(c, d, err)
}

func (h *Handler) startApp(c call) error {
	empty, err := flag(c.Request, "empty")
	if err != nil {
		return err
	}
	if empty {
		d, err := h.opts.Service.StartEmpty(c.Context(), c.principal, c.PathValue("app"))
		return answer(c, d, err)
	}
	d, err := h.opts.Service.StopApp(c.Context(), c.principal, c.PathValue("app"), false)
	return answer(c, d, err)
}

func (h *Handler) files(c call, kind workload.FileKind) error {
	list, err := h.opts.Service.ListFiles(c.Context(), c.principal, kind)
	return answer(c, list, err)
}

func (h *Handler) putFile(c call, kind workload.FileKind) error {
	dryRun, err := flag(c.Request, "dry_run")
	if err != nil {
		return err
	}
	var request api.FileContent
	if err := decodeJSON(c, &request); err != nil {
		return err
	}
	put := h.opts.Service.PutFile
	if dryRun {
		put = h.opts.Service.TryFile
	}
	f, err := put(c.Context(), c.principal, kind, c.PathValue("name"), request)
	return answer(c, f, err)
}

func (h *Handler) removeFile(c call, kind workload.FileKind) error {
	return noContent(c, h.opts.Service.RemoveFile(c.Context(), c.principal, kind, c.PathValue("name")))
}

func (h *Handler) events(c call) error {
	limit, since, err := limitAndSince(c, "list events")
	if err != nil {
		return err
	}
	q := api.EventQuery{Limit: limit, Since: since, Node: c.URL.Query().Get("node")}
	list, err := h.opts.Service.Events(c.Context(), c.principal, h.opts.Hub, q)
	return answer(c, list, err)
}

// leave is restricted to local root. Package api would also accept the node's own certificate, but that may have been
// copied.
func (h *Handler) leave(c call) error {
	if c.principal.Kind != auth.KindLocal {
		return fmt.Errorf("leave: %w: allowed only for root on the node itself, over the local socket", auth.ErrDenied)
	}
	return noContent(c, h.opts.Service.Leave(c.Context(), c.principal))
}

// recover is restricted to local root, like leave.
func (h *Handler) recover(c call) error {
	out, err := h.opts.Service.Recover(c.Context(), c.principal)
	if err != nil {
		return err
	}
	return c.json(http.StatusAccepted, out)
}

func (h *Handler) openAPI(c call) error {
	writeBytes(c.w, http.StatusOK, "application/yaml", openAPI)
	return nil
}

func (h *Handler) healthz(c call) error {
	c.w.Header().Set(workload.ClientAddressHeader, c.RemoteAddr)
	return c.json(http.StatusOK, map[string]string{"status": "ok"})
}

func (h *Handler) readyz(c call) error {
	reasons := h.opts.Ready()
	if len(reasons) == 0 {
		return c.json(http.StatusOK, map[string]string{"status": "ready"})
	}
	p := api.ProblemOf(api.Unavailablef("the node is not ready: %s", reasons[0]), 0, c.URL.Path)
	p.Reasons = reasons
	writeProblem(c.w, p)
	return nil
}

func (h *Handler) metricsPage(c call) error {
	if err := auth.Authorize(c.principal, auth.MetricsRead, auth.Cluster()); err != nil {
		return err
	}
	if h.metrics == nil {
		return api.NotFoundf("metrics are not enabled on this node")
	}
	h.metrics.ServeHTTP(c.w, c.Request)
	return nil
}

// flag parses a boolean query parameter. A parameter without a value is true.
func flag(r *http.Request, name string) (bool, error) {
	q := r.URL.Query()
	if !q.Has(name) {
		return false, nil
	}
	text := q.Get(name)
	if text == "" {
		return true, nil
	}
	v, err := strconv.ParseBool(text)
	if err != nil {
		return false, api.Invalidf("parameter %s: %q is not a boolean: use 1 or 0", name, topology.Shorten(text))
	}
	return v, nil
}
