package rest

import (
	_ "embed"
	"net/http"
	"net/netip"
	"net/url"
	"reflect"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// routes returns a route for each operation of the service, its features and this package.
func (h *Handler) routes() []route {
	// These operations of the service need more of HTTP than JSON.
	adapters := map[string]func(call) error{
		api.PutTopology.ID: h.putTopology, api.Recover.ID: h.recover, api.SaveBackup.ID: h.saveBackup,
		api.RunInContainer.ID: h.exec, api.OpenTerminal.ID: h.terminal, api.Scrape.ID: h.scrape,
		api.GetBlob.ID: h.blob, api.WriteBlob.ID: h.writeBlob,
	}
	routes := []route{
		{&op.Spec{Route: "/clusters/{cluster}/", ServedBy: op.Leader}, h.forwardToChild},
		byHand(h, registerNode, h.register),
		byHand(h, openClusterSession, h.clusterSession),
		byHand(h, endClusterSession, h.endClusterSession),
		byHand(h, openConsoleSession, h.openSession),
		byHand(h, getConsoleSession, h.showSession),
		byHand(h, closeConsoleSession, h.closeSession),
		byHand(h, deployUpload, h.deployUpload),
		byHand(h, readContainerLogs, h.logs),
		byHand(h, readAppLogs, h.appLogs),
		byHand(h, watch, h.watch),
		byHand(h, getOpenAPI, h.openAPI),
		byHand(h, getHealth, h.healthz),
		byHand(h, getReadiness, h.readyz),
		byHand(h, getMetrics, h.metricsPage),
	}
	for _, s := range h.opts.Service.Router.Specs() {
		do := adapters[s.ID]
		if s.Is(op.Long) {
			do = func(c call) error { return h.serveLong(c, s) }
		} else if do == nil {
			do = func(c call) error { return h.serveJSON(c, s) }
		}
		routes = append(routes, route{s, do})
	}
	return routes
}

// Specs returns the operations that the handler serves.
func (h *Handler) Specs() []*op.Spec {
	return slices.Concat(h.opts.Service.Router.Specs(), h.own.Specs())
}

// byHand returns the route of an operation that exists only over HTTP. Once the caller is admitted, do writes the
// response.
func byHand[In, Out any](h *Handler, o op.Op[In, Out], do func(call, In) error) route {
	s := o.Spec()
	h.own.Guard(s)
	return route{s, func(c call) error {
		var in In
		if err := c.bind(s, &in); err != nil {
			return err
		}
		if _, err := h.own.Run(c.Context(), s.ID, c.principal, in); err != nil {
			return err
		}
		return do(c, in)
	}}
}

// serveJSON decodes a request, runs its operation and writes the result.
func (h *Handler) serveJSON(c call, s *op.Spec) error {
	in := reflect.New(s.In)
	if err := c.bind(s, in.Interface()); err != nil {
		return err
	}
	switch r := in.Interface().(type) { // fields that the client does not send
	case *api.EventsRequest:
		r.Log = h.opts.Hub
	case *api.ScrapeTargetsQuery:
		r.Host = c.Host
	case *api.BlobSourcesQuery:
		from, _ := netip.ParseAddrPort(c.RemoteAddr) // zero on the local socket
		r.From = from.Addr()
	}
	out, err := h.opts.Service.Router.Run(c.Context(), s.ID, c.principal, in.Elem().Interface())
	switch {
	case err != nil:
		return err
	case s.Out == reflect.TypeFor[op.None]():
		return noContent(c, nil)
	case s.Creates():
		c.w.Header().Set("Location", c.URL.Path+"/"+url.PathEscape(s.CreatedID(out)))
		return c.json(http.StatusCreated, out)
	}
	return c.json(http.StatusOK, out)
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

func (h *Handler) recover(c call) error {
	out, err := api.Recover.Run(c.Context(), h.opts.Service.Router, c.principal, op.None{})
	if err != nil {
		return err
	}
	return c.json(http.StatusAccepted, out)
}

//go:embed openapi.yaml
var openAPI []byte

// getOpenAPI returns this document.
var getOpenAPI = op.Op[op.None, string]{
	ID: "getOpenAPI", Route: "GET /api/v1/openapi.yaml", Summary: "download the OpenAPI document",
	ServedBy: op.AnyNode, Flags: op.Public | op.NoWait,
}

func (h *Handler) openAPI(c call, _ op.None) error {
	writeBytes(c.w, http.StatusOK, "application/yaml", openAPI)
	return nil
}

// health is the response to a successful probe.
type health struct {
	Status string `json:"status"`
}

// getHealth succeeds as long as the process responds.
var getHealth = op.Op[op.None, health]{
	ID: "getHealth", Route: "GET /healthz", Summary: "check that the process responds",
	ServedBy: op.AnyNode, Flags: op.Public | op.NoWait,
}

func (h *Handler) healthz(c call, _ op.None) error {
	c.w.Header().Set(workload.ClientAddressHeader, c.RemoteAddr)
	return c.json(http.StatusOK, health{"ok"})
}

// getReadiness succeeds if the node is ready to serve, and lists the reasons otherwise.
var getReadiness = op.Op[op.None, health]{
	ID: "getReadiness", Route: "GET /readyz", Summary: "check that the node is ready",
	ServedBy: op.AnyNode, Flags: op.Public | op.NoWait,
}

func (h *Handler) readyz(c call, _ op.None) error {
	reasons := h.opts.Ready()
	if len(reasons) == 0 {
		return c.json(http.StatusOK, health{"ready"})
	}
	p := api.ProblemOf(api.Unavailablef("the node is not ready: %s", reasons[0]), 0, c.URL.Path)
	p.Reasons = reasons
	writeProblem(c.w, c.Request, p)
	return nil
}

// getMetrics returns the metrics in the Prometheus text format.
var getMetrics = op.Op[op.None, string]{
	ID: "getMetrics", Route: "GET /metrics", Summary: "fetch the metrics",
	Needs: auth.MetricsRead, ServedBy: op.AnyNode, Flags: op.NoWait,
}

func (h *Handler) metricsPage(c call, _ op.None) error {
	if h.metrics == nil {
		return api.NotFoundf("metrics are not enabled on this node")
	}
	h.metrics.ServeHTTP(c.w, c.Request)
	return nil
}
