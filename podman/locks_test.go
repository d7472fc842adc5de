package podman

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestNoneOfMatchesAllOtherNames(t *testing.T) {
	names := []string{"a-z", "a.b", "ab", "abc"}
	pattern := regexp.MustCompile("^" + noneOf(names))
	for _, name := range append([]string{"a", "a-", "axb", "abcd", "abd", "xab", "a0"}, names...) {
		if got, want := pattern.MatchString(name), !slices.Contains(names, name); got != want {
			t.Errorf("%s matches %q = %t, want %t", pattern, name, got, want)
		}
	}
}

// lockingPodman has the containers and volumes "free" and "hung". Requests that cover the latter wait until it is closed.
type lockingPodman chan struct{}

func (p lockingPodman) RoundTrip(r *http.Request) (*http.Response, error) {
	var filters map[string][]string
	_ = json.Unmarshal([]byte(r.URL.Query().Get("filters")), &filters) // optional
	pattern := path.Base(path.Dir(r.URL.Path))
	isList := pattern == "containers" || pattern == "volumes"
	if isList {
		pattern = strings.Join(append(filters["id"], filters["name"]...), "")
	}
	var objects []any
	for _, name := range []string{"free", "hung"} {
		if !regexp.MustCompile(pattern).MatchString(name) {
			continue
		}
		if name == "hung" {
			select {
			case <-p:
			case <-r.Context().Done():
				return nil, r.Context().Err()
			}
		}
		objects = append(objects, map[string]string{"Id": name, "Name": name})
	}
	answer := objects[0]
	if isList {
		answer = objects
	}
	w := httptest.NewRecorder()
	w.Header().Set(versionHeader, "5.4.2")
	err := json.NewEncoder(w).Encode(answer)
	return w.Result(), err
}

func (p lockingPodman) engine(t *testing.T) *Engine {
	e, err := New(Options{Socket: "/none", Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	e.conn.Client.Transport = noRetry{p}
	t.Cleanup(e.Close)
	return e
}

func TestLockedContainerDoesNotTakePodmanDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := make(lockingPodman)
		e := lock.engine(t)
		var last Snapshot
		w := &watcher{
			engine:  e,
			log:     e.log,
			up:      true,
			deliver: func(s Snapshot) { last = s },
			known:   map[string]sighting{"hung": {container: Container{ID: "hung", Name: "hung"}}},
		}
		for again := true; again; {
			var err error
			if again, err = w.refresh(t.Context(), map[string]time.Time{}, true); err != nil {
				t.Fatalf("refresh = %v, want no error", err)
			}
		}
		if len(last.Containers) != 2 {
			t.Errorf("snapshot = %v, want both containers", last.Containers)
		}
		if all, err := e.List(t.Context()); len(all) != 2 {
			t.Errorf("List = %v, %v, want both containers", all, err)
		}

		close(lock)
		<-e.unlocked
		if locked := e.Locked(); len(locked) > 0 {
			t.Errorf("Locked after the release = %v, want none", locked)
		}
	})
}

func TestLockedVolumeDoesNotBlockTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := make(lockingPodman).engine(t)
		e.rememberShare(Volume{Name: "hung", Options: map[string]string{"type": "nfs"}})
		if all, err := e.Volumes(t.Context()); len(all) != 2 {
			t.Errorf("Volumes = %v, %v, want both volumes", all, err)
		}
	})
}
