package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (f *fakeServer) children() []workload.ChildCluster {
	barn := workload.ClusterSummary{
		Version: "v1.2.3", Nodes: []workload.NodeSummary{{Name: "loft", Role: topology.RoleMaster, Status: topology.StatusReady}, {Name: "stable", Role: topology.RoleSub, Status: topology.StatusNotReady}},
		Apps:   []workload.AppSummary{{Name: "shop", State: workload.AppRunning}},
		Alerts: []workload.AlertSummary{{Severity: workload.SeverityError, Node: "stable", Message: "it is lost", RaisedAt: f.past(3 * time.Hour)}}, AlertCount: 12,
	}
	return []workload.ChildCluster{
		{ID: "c-2", Name: "barn", Connected: true, Labels: map[string]string{"site": "farm"}, Summary: barn},
		{ID: "c-3", Name: "shed", AsOf: f.past(5 * time.Hour), Summary: workload.ClusterSummary{Version: "v1.2.2"}},
	}
}

// clusterRoutes serves a parent cluster and its child "barn".
func (f *fakeServer) clusterRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /api/v1/clusters", func(w http.ResponseWriter, _ *http.Request) {
		f.write(w, 200, "application/json", api.RelatedClusters{Children: f.children()})
	})
	mux.HandleFunc("GET /api/v1/clusters/{cluster}", func(w http.ResponseWriter, r *http.Request) {
		for _, c := range f.children() {
			if c.Name == r.PathValue("cluster") {
				f.write(w, 200, "application/json", c)
				return
			}
		}
		f.refuse(w, api.NotFoundf("there is no cluster %q below this one", r.PathValue("cluster")))
	})
	mux.HandleFunc("DELETE /api/v1/clusters/{cluster}", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	mux.HandleFunc("PATCH /api/v1/clusters/{cluster}", func(w http.ResponseWriter, r *http.Request) {
		var p api.ClusterPatch
		_ = json.NewDecoder(r.Body).Decode(&p)
		labels := map[string]string{}
		for key, value := range p.Labels {
			if value != nil {
				labels[key] = *value
			}
		}
		f.write(w, 200, "application/json", workload.ChildCluster{Name: r.PathValue("cluster"), Labels: labels})
	})
	mux.HandleFunc("PUT /api/v1/parent", func(w http.ResponseWriter, r *http.Request) {
		var q workload.ParentRequest
		_ = json.NewDecoder(r.Body).Decode(&q)
		f.last <- fmt.Sprintf("parent %s %s %v", q.Master, q.Name, q.Labels)
		f.write(w, 200, "application/json", workload.ParentCluster{Name: "hq", As: q.Name})
	})
	mux.HandleFunc("DELETE /api/v1/parent", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	app := workload.ClusterAppStatus{Name: "shop", Selector: map[string]string{"site": "farm"}, Clusters: []workload.ClusterAppState{
		{Cluster: "barn", Current: true, State: workload.AppRunning}, {Cluster: "shed", Reason: "the cluster is not connected, and gets it when it is"},
	}}
	mux.HandleFunc("GET /api/v1/cluster-apps", func(w http.ResponseWriter, _ *http.Request) {
		f.write(w, 200, "application/json", []workload.ClusterAppStatus{app, {Name: "radio"}})
	})
	mux.HandleFunc("GET /api/v1/cluster-apps/{app}/mounts", func(w http.ResponseWriter, r *http.Request) {
		f.refuse(w, api.NotFoundf("path %s not found", r.URL.Path)) // the answer of release 1.0
	})
	mux.HandleFunc("PUT /api/v1/cluster-apps/{app}", func(w http.ResponseWriter, r *http.Request) {
		var a workload.ClusterApp
		_ = json.NewDecoder(r.Body).Decode(&a)
		f.write(w, 200, "application/json", workload.ClusterAppStatus{Name: a.App.Name, Selector: a.Selector})
	})
	mux.HandleFunc("DELETE /api/v1/cluster-apps/{app}", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	mux.HandleFunc("GET /clusters/barn/api/v1/nodes", func(w http.ResponseWriter, _ *http.Request) {
		f.write(w, 200, "application/json", f.nodes()[1:])
	})
}
