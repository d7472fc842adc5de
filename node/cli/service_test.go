package cli

import (
	"net/http"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

// If the named app lacks a service, restart must not fall back to another app's services with those names.
func TestRestartOfAnAppThatExists(t *testing.T) {
	t.Parallel()
	for _, sub := range []bool{false, true} {
		b := newBench(t)
		mux := http.NewServeMux()
		app := func(name string, services ...string) workload.AppStatus {
			s := workload.AppStatus{Name: name}
			for _, service := range services {
				s.Services = append(s.Services, workload.ServiceStatus{Name: service})
			}
			return s
		}
		answer := func(path string, onMaster any) {
			mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
				if sub {
					b.daemon.refuse(w, api.Unavailablef("this node is a sub"))
					return
				}
				b.daemon.write(w, http.StatusOK, "application/json", onMaster)
			})
		}
		answer("/api/v1/apps", []workload.AppStatus{app("web", "front"), app("shop", "web", "db")})
		answer("/api/v1/apps/web", api.AppDetail{AppStatus: app("web", "front")})
		mux.HandleFunc("GET /api/v1/instances", func(w http.ResponseWriter, r *http.Request) {
			list := []workload.InstanceStatus{{App: "web", Service: "front"}}
			if r.URL.Query().Get("app") == "" {
				list = append(list, workload.InstanceStatus{App: "shop", Service: "web"}, workload.InstanceStatus{App: "shop", Service: "db"})
			}
			b.daemon.write(w, http.StatusOK, "application/json", list)
		})
		mux.HandleFunc("POST /api/v1/apps/web/restart", func(w http.ResponseWriter, _ *http.Request) {
			b.daemon.refuse(w, api.NotFoundf("app web has no service db"))
		})
		b.serveWith(mux)
		if code := b.do(t.Context(), "restart", "web", "db", "-d"); code != 3 || !strings.Contains(b.err.String(), "app web has no service db") || len(b.daemon.last) > 0 {
			t.Errorf("on a sub %t: exit code %d, %d apps were restarted\n%s%s", sub, code, len(b.daemon.last), &b.out, &b.err)
		}
	}
}
