package forecast

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/topology"
)

const (
	// askTimeout limits the wait for the answers of other nodes.
	askTimeout = 2 * time.Second
)

// ForecastQuery selects a node or a site. The default is all of them.
type ForecastQuery struct {
	Node string `json:"-" query:"node" arg:""`
	Site string `json:"-" query:"site" help:"show the loss of a whole {SITE}"`
	// Drained assumes that the node is drained before it is lost.
	Drained bool `json:"-" query:"drained" help:"assume that the node is drained first"`
}

// Get returns what would happen if a node or a site were lost now. It changes nothing.
var Get = op.Op[ForecastQuery, loss.Forecast]{
	ID:      "getForecast",
	Route:   "GET /api/v1/forecast",
	Summary: "show what the loss of a node or site would do",
	Needs:   auth.AppsRead,
	On:      op.Filtered[ForecastQuery],
	Check:   ForecastQuery.check,
}

func (q ForecastQuery) check() error {
	switch {
	case q.Node != "" && q.Site != "":
		return api.Invalidf("name either a node or a site")
	case q.Drained && q.Node == "":
		return api.Invalidf("name the node that is drained")
	}
	return nil
}

type server struct {
	h      *feature.Host
	images *imageSurvey

	// mu serializes the forecasts, because each holds a copy of all plans.
	mu sync.Mutex
	// last is the forecast for lastFacts.
	last      loss.Forecast
	lastFacts *loss.Cluster
}

// Serve adds the feature to a node's API and control plane.
func Serve(h *feature.Host) {
	s := &server{h: h, images: newImageSurvey(h)}
	op.Handle(h.Router, Get, s.get)
	resolve := func(ctx context.Context, r imageref.Ref) (workload.Image, error) { return h.Images().Resolve(ctx, r) }
	op.Handle(h.Router, UnavailableImages, imageFinder{s.images, resolve}.unavailable)
	h.Forecast = s.current
	h.APIHooks.Forecast = s.addToStatus
	h.APIHooks.DeployWarnings = s.deployWarnings
	serveAlerts(s)
	if isMaster := h.Store != nil; isMaster && h.Node != nil {
		h.Node.Handle(backupTimes, s.sendBackupTimes)
	}
}

// facts collects the input of a forecast from this master's memory.
func (s *server) facts() (loss.Cluster, error) {
	situation, err := s.h.Planner().Situation()
	if err != nil {
		return loss.Cluster{}, api.Unavailablef("cannot make a forecast: %v", err)
	}
	situation.Now = time.Time{} // it only dates records, and would make equal facts differ
	c := loss.Cluster{Situation: situation, Addresses: s.h.Addresses(), MissingImages: s.missingImages()}
	s.h.DescribeData(&c)
	return c, nil
}

// current returns the forecast for all nodes, which must not be modified.
func (s *server) current() (loss.Forecast, error) {
	c, err := s.facts()
	if err != nil {
		return loss.Forecast{}, err
	}
	return s.forecastFor(c), nil
}

// forecastFor is c.Nodes, but repeats no work while the facts stay the same.
func (s *server) forecastFor(c loss.Cluster) loss.Forecast {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ofAllNodes(c)
}

// ofAllNodes is forecastFor for a caller that holds mu.
func (s *server) ofAllNodes(c loss.Cluster) loss.Forecast {
	if !reflect.DeepEqual(&c, s.lastFacts) {
		s.last = c.Nodes()
		s.lastFacts = &c
	}
	return s.last
}

func (s *server) get(ctx context.Context, p auth.Principal, q ForecastQuery) (loss.Forecast, error) {
	s.images.refresh(ctx)
	c, err := s.facts()
	if err != nil {
		return loss.Forecast{}, err
	}
	s.addBackupTimes(ctx, &c)
	s.mu.Lock()
	defer s.mu.Unlock()
	var f loss.Forecast
	switch {
	case q.Node != "":
		f, err = s.ofNode(c, q)
	case q.Site != "":
		f, err = ofSite(c, q.Site)
	default:
		f = s.ofAllNodes(c)
		if len(topology.Sites(s.h.Cluster.Nodes())) > 1 {
			f.Sites = c.Sites()
		}
	}
	return f.Visible(p), err
}

func (s *server) ofNode(c loss.Cluster, q ForecastQuery) (loss.Forecast, error) {
	n, err := s.h.Cluster.Node(q.Node)
	if err != nil {
		return loss.Forecast{}, err
	}
	if q.Drained {
		c = c.Drained(n.ID)
	}
	f := c.Nodes(n.ID)
	if len(f.Nodes) > 0 {
		return f, nil
	}
	state := n.Status.Word()
	if n.Lost() {
		state = "already lost"
	}
	return f, api.Conflictf("node %s is %s", n.Name, state).WithHint("run `piccolo status` to see what is down")
}

func ofSite(c loss.Cluster, site string) (loss.Forecast, error) {
	f := loss.Forecast{Nodes: []loss.Loss{}}
	f.Sites = slices.DeleteFunc(c.Sites(), func(l loss.Loss) bool { return l.Name != site })
	if len(f.Sites) == 0 {
		return f, api.NotFoundf("no reachable node is at site %q", topology.Shorten(site)).
			WithHint("run `piccolo forecast` to list the nodes and sites")
	}
	return f, nil
}

func (s *server) addToStatus(p auth.Principal, status *api.Status) {
	for _, app := range s.h.Apps() {
		if p.Sees(app.Name) {
			status.Unprotected = append(status.Unprotected, loss.Unprotected(app)...)
		}
	}
	if status.AsOf != nil { // without a quorum, the facts are outdated
		return
	}
	if f, err := s.current(); err == nil {
		status.Forecast = f.Visible(p).SummaryWithOutages(len(status.Down))
	}
}

// deployWarnings describes what the deploy of app would make less safe. It leaves errors to the deploy itself.
func (s *server) deployWarnings(p auth.Principal, app workload.App) []string {
	_, _, exists := s.h.Rollout(app.Name)
	// With reservations, an app can take the room that another one needs for its failover.
	takesRoom := slices.ContainsFunc(app.Services, func(service workload.Service) bool {
		return service.Spec.Reservations != workload.Amount{}
	})
	if !exists && !takesRoom && len(app.Protections) == 0 {
		return nil
	}
	before, err := s.facts()
	if err != nil {
		return nil
	}
	after := before
	after.Situation, err = s.h.Planner().SituationWith(app)
	if err != nil {
		return nil
	}
	after = after.WithDisks(app, s.h.ExpectedDisks(app))

	s.mu.Lock()
	defer s.mu.Unlock()
	after.Situation = after.Settled()
	var nodes []string
	if !takesRoom {
		nodes = slices.Concat(nodesThatMatter(before, app.Name), nodesThatMatter(after, app.Name))
	}
	return loss.Warnings(before.Nodes(nodes...).Visible(p), after.Nodes(nodes...).Visible(p))
}

// nodesThatMatter returns the IDs of the nodes that run an app, and of the masters.
func nodesThatMatter(c loss.Cluster, app string) (nodes []string) {
	for _, b := range c.Boards {
		runs := slices.ContainsFunc(b.Assigned, func(i workload.Instance) bool { return i.App == app })
		if runs || b.Node.Role == topology.RoleMaster {
			nodes = append(nodes, b.Node.ID)
		}
	}
	return nodes
}
