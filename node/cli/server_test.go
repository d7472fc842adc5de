package cli

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// fakeServer serves a fixed cluster. Its timestamps are far from rounding boundaries, so slow tests see the same ages.
type fakeServer struct {
	now time.Time
	// stale makes it answer as a sub without a master.
	stale bool
	// removed makes it answer as a node that the cluster has removed.
	removed bool
	// other makes it another node's daemon.
	other bool
	// keyless: there is no recovery key. minority: the master has no quorum. broken: backups are truncated.
	keyless, minority, broken bool
	// deploying makes apps report Deploying, except on the watch stream.
	deploying bool
	// single leaves only the app shop.
	single bool
	// stopped makes the app shop stopped.
	stopped bool
	key     clusterbackup.Key
	// status of the first node on the watch stream.
	status topology.NodeStatus
	// keyError is the response to a new recovery key, or nil to accept it.
	keyError *api.Error
	// last receives a description of each requested change.
	last chan string
}

func newFakeServer() *fakeServer {
	key, err := farmKey()
	if err != nil {
		panic(err)
	}
	return &fakeServer{now: time.Now().Truncate(time.Second).Add(-500 * time.Millisecond), status: topology.StatusReady, key: key, last: make(chan string, 100)}
}

// listen serves on a socket until the test ends.
func (f *fakeServer) listen(t testing.TB, path string) {
	t.Helper()
	stop, err := f.serve(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
}

func (f *fakeServer) serve(path string) (stop func(), err error) { return serveAt(path, f.handler()) }

// serveAt serves on a socket until stop is called.
func serveAt(path string, h http.Handler) (stop func(), err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	s := httptest.NewUnstartedServer(h)
	s.Listener.Close()
	s.Listener = l
	s.Start()
	return func() { s.CloseClientConnections(); s.Close() }, nil
}

func (f *fakeServer) past(d time.Duration) time.Time { return f.now.Add(-d) }

func (f *fakeServer) nodes() []topology.Node {
	beat, temp := f.past(3*time.Minute), 51.4
	return []topology.Node{
		{
			ID: "n-000000000001", Name: "board-1", IP: "10.0.0.1", Role: topology.RoleMaster, Status: f.status, Version: "v1.2.3",
			CreatedAt: f.past(50 * time.Hour), StatusSince: f.past(5 * time.Hour), LastHeartbeat: &beat, APIPort: 7443, GossipPort: 7946,
			Resources: topology.Resources{CPU: 4, Memory: 3790, Disk: 29}, Platform: topology.Platform{OS: "linux", Arch: "arm64", Kernel: "6.1.0", Model: "Raspberry Pi 4"},
			Usage: &topology.Usage{CPUPercent: 1.5, Load1: 0.25, MemoryUsed: 300, MemoryAvailable: 3400, DiskUsedPercent: 12, Temperature: &temp, FlashMBPerDay: 1.25},
		},
		{
			ID: "n-000000000002", Name: "board-2", IP: "10.0.0.2", Role: topology.RoleSub, Status: topology.StatusNotReady,
			Reasons: topology.Reasons{topology.ReasonDiskPressure, topology.ReasonUnreachable}, Version: "v1.2.3", CreatedAt: f.past(3 * time.Hour), StatusSince: f.past(4 * time.Minute),
			Labels: map[string]string{"site": "barn", "disk": "ssd"}, GossipPort: 7946, PlanRevision: 7, AppliedRevision: 6,
			Platform: topology.Platform{OS: "linux", Arch: "arm", Variant: "v7"},
		},
	}
}

func (f *fakeServer) containers() []workload.Container {
	started := f.past(10 * time.Minute)
	return []workload.Container{
		{ID: "aabbccddeeff00112233", Name: "web", Image: "localhost/app:1", State: "running", Health: "healthy", Restarts: 2, Node: "n-000000000001", NodeName: "board-1",
			Labels:    map[string]string{workload.LabelApp: "shop", workload.LabelService: "web", workload.LabelSlot: "1"},
			CreatedAt: f.past(3 * time.Hour), StartedAt: &started, Ports: []workload.Port{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}, {HostIP: "127.0.0.1", HostPort: 53, ContainerPort: 53, Protocol: "udp"}},
			Stats: &workload.ContainerStats{CPUPercent: 2.25, MemoryBytes: 12 << 20}},
		{ID: "ffeeddccbbaa", Name: "evil\x1b[2J", Image: "localhost/app:1", State: "exited", ExitCode: 137, Node: "n-000000000002", NodeName: "board-2", CreatedAt: f.past(3 * time.Hour)},
	}
}

func (f *fakeServer) topology() topology.ClusterTopology {
	return topology.ClusterTopology{ID: "c-0123456789ab", Name: "farm", Type: topology.TypeBasic, MasterNodes: []string{"board-1"}, SubNodes: []string{"board-2"}, Config: topology.DefaultConfig(), Revision: 42}
}

func (f *fakeServer) events() []api.Event {
	return []api.Event{
		{At: time.Date(2026, 11, 20, 10, 0, 0, 0, time.UTC), Kind: "node", Node: "board-2", Message: "joined"},
		{At: time.Date(2026, 11, 20, 10, 5, 0, 0, time.UTC), Kind: "topology", Message: "changed by admin"},
	}
}

func (f *fakeServer) statusResponse() api.Status {
	st := api.Status{
		Cluster: f.topology(), Nodes: map[topology.NodeStatus]int{topology.StatusReady: 1, topology.StatusNotReady: 1}, Containers: 2, Running: 1,
		Self: api.SelfStatus{ID: "n-000000000001", Name: "board-1", Role: topology.RoleMaster, Version: "v1.2.3", Mode: "Online", Attached: true, Since: f.past(5 * time.Hour), PlanRevision: 7,
			FlashMBPerDay: 1.25, Now: f.past(-500 * time.Millisecond), StartedAt: f.past(5 * time.Hour), CertificateExpires: f.past(-20*24*time.Hour - time.Hour)},
		Alerts: []workload.Alert{{ID: "a1", Kind: "clock", Node: "n-000000000002", NodeName: "board-2", Severity: workload.SeverityWarning, Message: "the clock is 3 s off", Hint: "timedatectl set-ntp true", RaisedAt: f.past(3 * time.Minute)}},
		Advice: []string{"This cluster has one master and no failover."},
	}
	a := st.Alerts[0]
	problem := api.StatusProblem{Kind: a.Kind, Severity: a.Severity, NodeName: a.NodeName, Message: a.Message, Hint: a.Hint, Since: a.RaisedAt}
	st.Overview = &api.Overview{Problems: []api.StatusProblem{problem}, Advice: st.Advice}
	if f.stale {
		st.Self.Mode, st.Self.ModeReason, st.Self.Role, st.Self.Master = "Offline", "no master answers", topology.RoleSub, "10.0.0.1:7443"
		st.Self.Attached, st.Self.PlanAsOf, st.Self.Waiting = false, f.past(3*time.Hour), 37
		st.Self.PlanTrouble = "the newest kept plan is damaged"
	}
	if f.removed {
		st.Self.Mode, st.Self.ModeReason = "Removed", "board-1 was removed"
		st.Self.Attached = false
	}
	if f.other {
		st.Self.ID, st.Self.Name = "n-000000000009", "board-9"
	}
	return st
}

func (f *fakeServer) handler() http.Handler {
	mux := http.NewServeMux()
	answer := func(pattern string, value func() any) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if f.stale {
				w.Header().Set(api.AsOfHeader, f.past(5*time.Minute).UTC().Format(time.RFC3339Nano))
			}
			f.write(w, http.StatusOK, "application/json", value())
		})
	}
	answer("GET /api/v1/status", func() any { return f.statusResponse() })
	answer("GET /api/v1/nodes", func() any { return f.nodes() })
	answer("GET /api/v1/containers", func() any { return f.containers() })
	answer("GET /api/v1/topology", func() any { return f.topology() })
	answer("GET /api/v1/events", func() any { return f.events() })
	answer("GET /api/v1/backups", func() any { return f.backups() })
	rights := auth.Rights{Role: auth.RoleOperator, Apps: []string{"blog", "shop"}, Exec: true}
	for path, value := range map[string]any{
		"users":     []api.User{{Name: "anna", Rights: rights, HasPassword: true, CreatedAt: f.past(3 * time.Hour)}},
		"keys":      []api.Key{{ID: "k1", Name: "ci", Rights: rights}, {ID: "k2", ExpiresAt: f.past(time.Hour), LastUsed: f.past(3 * time.Hour)}},
		"admins":    []api.AdminToken{{ID: "t1", User: "anna", CreatedAt: f.past(3 * time.Hour)}},
		"addresses": []workload.ClusterAddress{{Address: netip.MustParseAddr("10.0.0.50"), Holder: "b", Nodes: []string{"a", "b", "c"}}},
		"health": workload.Health{
			Cluster: workload.Score{Name: "farm", Score: 100},
			Nodes:   []workload.Score{{Name: "board-2", Score: 70, Parts: []workload.ScorePart{{Points: 20, Reason: "hot"}, {Points: 10, Reason: "full"}}}},
		},
	} {
		answer("GET /api/v1/"+path, func() any { return value })
	}
	f.backupRoutes(mux)
	answer("GET /api/v1/alerts", func() any { return f.statusResponse().Alerts })
	mux.HandleFunc("POST /api/v1/alerts/{id}/ack", func(w http.ResponseWriter, r *http.Request) {
		switch r.PathValue("id") {
		case "StoreRestored-n-000000000001":
			f.write(w, http.StatusOK, "application/json", api.Acknowledgement{})
		case "a1":
			f.refuse(w, api.Conflictf("acknowledge alert a1: it ends by itself, with its cause"))
		default:
			f.refuse(w, api.NotFoundf("no alert %q stands", r.PathValue("id")))
		}
	})
	answer("GET /api/v1/tokens", func() any {
		return []auth.JoinRecord{
			{ID: "abcdefghij", Role: topology.RoleSub, CreatedAt: f.past(3 * time.Hour), ExpiresAt: f.past(-21*time.Hour - time.Minute), Uses: 2, Description: "barn"},
			{ID: "klmnopqrst", Role: topology.RoleMaster, CreatedAt: f.past(72 * time.Hour), ExpiresAt: f.past(48 * time.Hour)},
		}
	})
	mux.HandleFunc("GET /api/v1/nodes/{id}", f.withNode(func(w http.ResponseWriter, _ *http.Request, n topology.Node) { f.write(w, 200, "application/json", n) }))
	mux.HandleFunc("GET /api/v1/nodes/{id}/containers", f.withNode(func(w http.ResponseWriter, _ *http.Request, _ topology.Node) {
		f.write(w, 200, "application/json", f.containers()[:1])
	}))
	answer("GET /api/v1/nodes/n-000000000002/drain", func() any {
		return []placement.DrainStep{
			{Instance: "iot-db-1-0123abcd", App: "iot", Service: "db", Slot: "1", Action: placement.DrainStops, Why: "its volume pgdata is on board-2"},
			{Instance: "iot-web-1-0123abcd", App: "iot", Service: "web", Slot: "1", Action: placement.DrainMoves, ToName: "board-1"},
		}
	})
	mux.HandleFunc("GET /api/v1/nodes/{id}/drain", func(w http.ResponseWriter, r *http.Request) {
		f.write(w, http.StatusOK, "application/json", []placement.DrainStep{})
	})
	mux.HandleFunc("GET /api/v1/nodes/{id}/plan", f.withNode(f.plan))
	mux.HandleFunc("PATCH /api/v1/nodes/{id}", f.withNode(f.patch))
	mux.HandleFunc("DELETE /api/v1/nodes/{id}", f.withNode(func(w http.ResponseWriter, _ *http.Request, n topology.Node) {
		if n.Role == topology.RoleMaster {
			f.refuse(w, api.Conflictf("remove node %s: it is a master and holds the cluster's data", n.Name))
			return
		}
		n.Status = topology.StatusTerminating
		f.write(w, 200, "application/json", n)
	}))
	mux.HandleFunc("POST /api/v1/tokens", func(w http.ResponseWriter, r *http.Request) {
		var q api.TokenRequest
		_ = json.NewDecoder(r.Body).Decode(&q)
		f.last <- fmt.Sprintf("token %s %s %s", q.Role, time.Duration(q.TTL), q.Description)
		f.write(w, 201, "application/json", api.TokenCreated{JoinRecord: auth.JoinRecord{ID: "abcdefghij", Role: topology.RoleSub, ExpiresAt: f.past(-24 * time.Hour)},
			Token: "pic1.f.abcdefghij.s", JoinCommand: "piccolo join 10.0.0.1:7443 --token pic1.f.abcdefghij.s"})
	})
	mux.HandleFunc("DELETE /api/v1/tokens/{id}", func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("id") != "abcdefghij" {
			f.refuse(w, api.NotFoundf("token %q is not there", r.PathValue("id")))
			return
		}
		w.WriteHeader(http.StatusNoContent)
	})
	mux.HandleFunc("PUT /api/v1/topology", func(w http.ResponseWriter, r *http.Request) {
		var q topology.ClusterTopology
		_ = json.NewDecoder(r.Body).Decode(&q)
		q.Revision++
		f.write(w, 200, "application/json", q)
	})
	mux.HandleFunc("POST /api/v1/self/leave", func(w http.ResponseWriter, _ *http.Request) { f.last <- "leave"; w.WriteHeader(http.StatusNoContent) })
	mux.HandleFunc("GET /api/v1/watch", f.watch)
	f.clusterRoutes(mux)
	f.streamRoutes(mux)
	f.appRoutes(mux)
	return mux
}

func (f *fakeServer) withNode(do func(http.ResponseWriter, *http.Request, topology.Node)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for _, n := range f.nodes() {
			if ref := r.PathValue("id"); n.Name == ref || n.ID == ref {
				do(w, r, n)
				return
			}
		}
		f.refuse(w, api.NotFoundf("node %q is not in this cluster", r.PathValue("id")).WithHint("`piccolo node ls` lists the nodes"))
	}
}

func (f *fakeServer) patch(w http.ResponseWriter, r *http.Request, n topology.Node) {
	var p api.NodePatch
	if err := json.NewDecoder(r.Body).Decode(&p); err != nil || r.Header.Get("Content-Type") != "application/merge-patch+json" {
		f.refuse(w, api.Invalidf("bad patch"))
		return
	}
	if p.Supersedes != nil {
		f.last <- fmt.Sprintf("supersedes %d on %s", *p.Supersedes, n.Name)
	}
	if p.Status != nil {
		if *p.Status == n.Status {
			f.refuse(w, api.Conflictf("maintain node %s: not possible in this state", n.Name))
			return
		}
		n.Status = *p.Status
	}
	if p.Ports != nil {
		n.Ports = *p.Ports
	}
	if p.PublicPorts != nil {
		n.Format, n.PublicPorts = topology.Format, *p.PublicPorts
	}
	for k, v := range p.Labels {
		if n.Labels == nil {
			n.Labels = map[string]string{}
		}
		if delete(n.Labels, k); v != nil {
			n.Labels[k] = *v
		}
	}
	f.write(w, 200, "application/json", n)
}

// watch streams a snapshot of the requested kinds and then blocks.
func (f *fakeServer) watch(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	send := func(c feed.Change) {
		b, _ := json.Marshal(c)
		fmt.Fprintf(w, "id: %s\ndata: %s\n\n", c.ID, b)
	}
	put := func(kind, key string, v any) {
		b, _ := api.JSON(v)
		send(feed.Change{Type: feed.TypePut, Kind: kind, Key: key, Object: b})
	}
	send(feed.Change{Type: feed.TypeReset})
	switch r.URL.Query().Get("kinds") {
	case feed.KindNode:
		for _, n := range f.nodes() {
			put(feed.KindNode, n.ID, n)
		}
	case feed.KindApp + "," + feed.KindInstance:
		f.watchApps(put)
	default:
		for i, e := range f.events() {
			put(feed.KindEvent, fmt.Sprint(i), e)
		}
	}
	send(feed.Change{Type: feed.TypeSynced, ID: "e-1"})
	_ = http.NewResponseController(w).Flush()
	<-r.Context().Done()
}

func (f *fakeServer) write(w http.ResponseWriter, status int, media string, v any) {
	w.Header().Set("Content-Type", media)
	w.WriteHeader(status)
	b, _ := api.JSON(v)
	_, _ = w.Write(b)
}

func (f *fakeServer) refuse(w http.ResponseWriter, e *api.Error) {
	p := api.ProblemOf(e, 0, "/x")
	f.write(w, p.Status, api.ProblemType, p)
}
