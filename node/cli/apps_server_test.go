package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
)

// appStatuses returns one healthy app and one that was rolled back.
func (f *fakeServer) appStatuses() []workload.AppStatus {
	web := func(good int) []workload.ServiceStatus {
		return []workload.ServiceStatus{{Name: "web", Image: "localhost/web:1", Mode: workload.ModeReplicated, Wanted: 2, Runs: 2, Good: good}}
	}
	shop := workload.AppRunning
	if f.stopped {
		shop = workload.AppStopped
	}
	list := []workload.AppStatus{
		{Name: "blog", Revision: 5, Running: 4, State: workload.AppRolledBack, Reason: "web 1 on board-2: BackOff: it ended with exit code 3", Log: []string{"cannot open the database", "bye\x1b[2J"},
			Services: web(2), Since: f.past(3 * time.Minute), CreatedAt: f.past(10 * time.Minute), By: "admin:anna"},
		{Name: "shop", Revision: 2, Running: 2, State: shop, Services: web(2), Since: f.past(3 * time.Minute), CreatedAt: f.past(3 * time.Hour), By: "local"},
	}
	for i := range list {
		list[i].Verdict, _ = list[i].Judge(nil, time.Now())
	}
	if f.single {
		list = list[1:]
	}
	return list
}

func (f *fakeServer) instances(app string) []workload.InstanceStatus {
	out := []workload.InstanceStatus{}
	for _, s := range f.appStatuses() {
		for n, node := range []string{"board-1", "board-2"} {
			i := workload.InstanceStatus{ID: fmt.Sprintf("%s-web-%d-0123abcd", s.Name, n+1), App: s.Name, Service: "web", Slot: fmt.Sprint(n + 1), Revision: s.Running,
				State: workload.StateRunning, Since: f.past(3 * time.Minute), Node: "n-00000000000" + fmt.Sprint(n+1), NodeName: node}
			i.Container = i.ID
			if app == "" || app == i.App {
				out = append(out, i)
			}
		}
	}
	return out
}

// appRoutes serves apps, their files and volumes. A sub refuses the routes that need a master.
func (f *fakeServer) appRoutes(mux *http.ServeMux) {
	mine := func(pattern string, do func(r *http.Request, app workload.AppStatus) (any, *api.Error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if f.stale {
				f.refuse(w, api.Unavailablef("this node is a sub and cannot do that").WithHint("ask the master, for example with --server https://10.0.0.1:7443"))
				return
			}
			app, found := workload.AppStatus{}, r.PathValue("app") == ""
			for _, s := range f.appStatuses() {
				if s.Name == r.PathValue("app") {
					app, found = s, true
				}
			}
			if !found && r.Method != http.MethodPut {
				f.refuse(w, api.NotFoundf("there is no app %q", r.PathValue("app")).WithHint("`piccolo app ls` lists them"))
				return
			}
			value, e := do(r, app)
			if e != nil {
				f.refuse(w, e)
				return
			}
			f.write(w, http.StatusOK, "application/json", value)
		})
	}
	mine("GET /api/v1/apps", func(*http.Request, workload.AppStatus) (any, *api.Error) { return f.appStatuses(), nil })
	mine("GET /api/v1/apps/{app}", func(_ *http.Request, s workload.AppStatus) (any, *api.Error) {
		if f.deploying {
			s.State, s.Verdict = workload.AppDeploying, workload.VerdictPending
		}
		d := api.AppDetail{AppStatus: s, Instances: f.instances(s.Name)}
		if s.Name == "shop" {
			d.Endpoints = []api.Endpoint{{Service: "web", NodeName: "board-1", URL: "http://10.0.0.1:8080"}}
		}
		return d, nil
	})
	mine("GET /api/v1/apps/{app}/revisions", func(_ *http.Request, s workload.AppStatus) (any, *api.Error) {
		service := workload.Service{Name: "web", Spec: workload.ContainerSpec{Image: "localhost/web:1"}}
		if s.Name == "blog" {
			service.Placement.Node = "board-2"
		}
		return []workload.App{{Name: s.Name, Revision: 2, CreatedAt: f.past(3 * time.Hour), By: "local", Reason: "deploy", Services: []workload.Service{service}}}, nil
	})
	mux.HandleFunc("GET /api/v1/apps/moved/revisions", func(w http.ResponseWriter, _ *http.Request) {
		service := workload.Service{Name: "web", Placement: workload.Placement{Node: "board-that-is-gone"}}
		f.write(w, http.StatusOK, "application/json", []workload.App{{Name: "moved", Revision: 1, Services: []workload.Service{service}}})
	})
	mux.HandleFunc("GET /api/v1/apps/{app}/paths", func(w http.ResponseWriter, _ *http.Request) {
		f.write(w, http.StatusOK, "application/json", []string{})
	})
	mine("GET /api/v1/apps/{app}/project", func(*http.Request, workload.AppStatus) (any, *api.Error) {
		return nil, api.NotFoundf("the app has no project")
	})
	mine("PUT /api/v1/apps/{app}", f.putApp)
	for _, change := range []string{"rollback", "scale", "restart", "stop", "start"} {
		mine("POST /api/v1/apps/{app}/"+change, func(r *http.Request, s workload.AppStatus) (any, *api.Error) {
			var body json.RawMessage
			_ = json.NewDecoder(r.Body).Decode(&body)
			f.note(change + " " + s.Name + " " + string(body))
			return api.Deployment{App: s.Name, Revision: s.Revision, Changed: true, Stopped: s.State == workload.AppStopped}, nil
		})
	}
	mux.HandleFunc("DELETE /api/v1/apps/{app}", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	mux.HandleFunc("GET /api/v1/instances", func(w http.ResponseWriter, r *http.Request) {
		if f.stale {
			w.Header().Set(api.AsOfHeader, f.past(5*time.Minute).UTC().Format(time.RFC3339Nano))
		}
		f.write(w, http.StatusOK, "application/json", f.instances(r.URL.Query().Get("app")))
	})
	mine("GET /api/v1/volumes/copies", func(r *http.Request, _ workload.AppStatus) (any, *api.Error) {
		lost := f.past(10 * time.Minute)
		list := []workload.KeptVolume{
			{Name: "piccolo-shop-data", App: "shop", Volume: "data", Node: "n-000000000001", NodeName: "board-1", UsedBy: []string{"shop-db-1-0123abcd"}},
			{Name: "piccolo-shop-data", App: "shop", Volume: "data", Node: "n-000000000002", NodeName: "board-2", AsOf: &lost},
			{Name: "piccolo-old-data", Node: "n-000000000001", NodeName: "board-1"},
		}
		if r.URL.Query().Get("app") != "" {
			list = list[:2]
		}
		return list, nil
	})
	mux.HandleFunc("GET /api/v1/network", func(w http.ResponseWriter, _ *http.Request) {
		if f.stale {
			w.Header().Set(api.AsOfHeader, f.past(5*time.Minute).UTC().Format(time.RFC3339Nano))
		}
		f.write(w, http.StatusOK, "application/json", f.network())
	})
	mux.HandleFunc("GET /api/v1/network/links", func(w http.ResponseWriter, _ *http.Request) {
		f.write(w, http.StatusOK, "application/json", []api.NetworkLink{
			{From: "board-1", To: "board-2", Kind: "kernel", Address: "10.0.0.2:7947", BytesReceived: 12000, BytesSent: 3400, RoundTripMS: 0.62, LossPercent: 10},
			{From: "board-1", To: "board-3", Kind: "kernel", Address: "10.0.0.3:7947", LossPercent: 100, Reason: "open UDP port 7947 on both boards, and between them"},
		})
	})
	f.keptRoutes(mux)
}

// network returns a service with one serving and one lost instance.
func (f *fakeServer) network() api.Network {
	return api.Network{
		Range: "10.210.0.0/16", Networks: []api.AppNetwork{{Name: "shop_default", Apps: []string{"shop"}}},
		Services: []api.NetworkService{{
			App: "shop", Service: "web", Address: "10.210.0.16", Networks: []api.ServiceNames{{Network: "shop_default", Names: []string{"web", "web.shop", "www"}}},
			Ports: []workload.PublishedPort{{HostPort: 80, ContainerPort: 8080, Protocol: "tcp"}},
			Endpoints: []api.ServiceEndpoint{
				{Instance: "shop-web-1-0123abcd", NodeName: "board-1", Address: "10.210.8.34", Answers: true},
				{Instance: "shop-web-2-0123abcd", NodeName: "board-2", Address: "10.210.16.34", Reason: "its node is lost"},
			},
		}},
	}
}

// putApp handles a deploy. Any image other than localhost/web:1 counts as a change.
func (f *fakeServer) putApp(r *http.Request, s workload.AppStatus) (any, *api.Error) {
	var app workload.App
	if err := json.NewDecoder(r.Body).Decode(&app); err != nil {
		return nil, api.Invalidf("%w", err)
	}
	for _, service := range app.Services {
		if service.Placement.Node != "" {
			f.note(service.Name + " of " + app.Name + " is pinned to " + service.Placement.Node)
		}
	}
	d := api.Deployment{App: app.Name, Revision: s.Revision, Changed: app.Services[0].Spec.Image != "localhost/web:1"}
	if len(app.Services[0].Spec.Ports) > 0 {
		d.Notes = []string{"app blog publishes port 80 too"}
	}
	if r.URL.Query().Get("dry_run") == "true" {
		id := app.Name + "-web-"
		d.Changes = r.URL.Query()["changes"]
		_, d.Missing = app.WithFiles(func(kind workload.FileKind, name string) (string, bool) {
			return "v1", name == "the-"+string(kind) || slices.Contains(d.Changes, string(kind)+" "+name)
		})
		d.DryRun, d.Moves = true, []placement.Move{
			{App: app.Name, Instance: id + "1-0123abcd", From: "n-000000000001", FromName: "board-1", To: "n-000000000001", ToName: "board-1", Why: "revision 3"},
			{App: app.Name, Instance: id + "2-0123abcd", From: "n-000000000001", FromName: "board-1", To: "n-000000000002", ToName: "board-2", Why: "spread over nodes"},
			{App: app.Name, Instance: id + "3-0123abcd", To: "n-000000000002", ToName: "board-2", Why: "it is new"},
			{App: app.Name, Instance: id + "4-0123abcd", From: "n-000000000002", Why: "scaled to 3"},
		}
		d.Pending = []workload.InstanceStatus{{ID: id + "5-0123abcd", Reason: "board-1 has no /dev/ttyUSB0"}}
	}
	return d, nil
}

// keptRoutes serves secrets and configs.
func (f *fakeServer) keptRoutes(mux *http.ServeMux) {
	for _, kind := range []string{"secret", "config"} {
		file := workload.File{Name: "the-" + kind, Version: "v1", Bytes: 7, CreatedAt: f.past(3 * time.Hour), By: "local", UsedBy: []string{"shop"}}
		mux.HandleFunc("GET /api/v1/"+kind+"s", func(w http.ResponseWriter, _ *http.Request) {
			f.write(w, http.StatusOK, "application/json", []workload.File{file})
		})
		mux.HandleFunc("GET /api/v1/"+kind+"s/{name}", func(w http.ResponseWriter, _ *http.Request) {
			shown := file
			shown.Content = []byte("a = 1\n")
			f.write(w, http.StatusOK, "application/json", shown)
		})
		mux.HandleFunc("PUT /api/v1/"+kind+"s/{name}", func(w http.ResponseWriter, r *http.Request) {
			var body api.FileContent
			_ = json.NewDecoder(r.Body).Decode(&body)
			if r.URL.Query().Get("dry_run") == "true" && r.PathValue("name") == file.Name {
				have := file
				have.UsedBy = []string{"blog", "shop"}
				f.write(w, http.StatusOK, "application/json", api.FileChanged{File: have, Changed: string(body.Content) != "a = 1\n"})
				return
			}
			f.write(w, http.StatusOK, "application/json", api.FileChanged{File: workload.File{Name: r.PathValue("name"), Bytes: len(body.Content)}, Changed: r.PathValue("name") != file.Name})
		})
		mux.HandleFunc("DELETE /api/v1/"+kind+"s/{name}", func(w http.ResponseWriter, r *http.Request) {
			if r.PathValue("name") == file.Name {
				f.refuse(w, api.Conflictf("remove %s %s: used by shop", kind, file.Name))
				return
			}
			w.WriteHeader(http.StatusNoContent)
		})
	}
}

// watchApps streams the apps and their instances.
func (f *fakeServer) watchApps(put func(kind, key string, v any)) {
	for _, s := range f.appStatuses() {
		put(feed.KindApp, s.Name, s)
	}
	for _, i := range f.instances("") {
		put(feed.KindInstance, i.Node+"/"+i.ID, i)
	}
}
