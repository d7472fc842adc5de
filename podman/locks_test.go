package podman

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"reflect"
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

// lockingPodman has the containers and volumes freeID and hungID. Requests that cover the latter wait until it is closed.
type lockingPodman chan struct{}

var freeID, hungID = strings.Repeat("f", 64), strings.Repeat("a", 64)

func (p lockingPodman) RoundTrip(r *http.Request) (*http.Response, error) {
	var filters map[string][]string
	_ = json.Unmarshal([]byte(r.URL.Query().Get("filters")), &filters) // optional
	pattern := path.Base(path.Dir(r.URL.Path))
	isList := pattern == "containers" || pattern == "volumes"
	if isList {
		pattern = strings.Join(append(filters["id"], filters["name"]...), "")
	}
	objects := []any{}
	for _, name := range []string{freeID, hungID} {
		if !regexp.MustCompile(pattern).MatchString(name) {
			continue
		}
		if name == hungID {
			select {
			case <-p:
			case <-r.Context().Done():
				return nil, r.Context().Err()
			}
		}
		objects = append(objects, map[string]string{"Id": name, "Name": name})
	}
	w := httptest.NewRecorder()
	w.Header().Set(versionHeader, "5.4.2")
	var answer any = objects
	if !isList && len(objects) == 0 {
		w.WriteHeader(http.StatusNotFound)
	} else if !isList {
		answer = objects[0]
	}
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
			known:   map[string]sighting{hungID: {container: Container{ID: hungID, Name: "hung"}}},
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

func TestWatchThatStartsDuringAHang(t *testing.T) {
	saved := Container{
		ID: hungID, Name: "ours", State: StateRunning, Labels: map[string]string{"app": "shop"},
		Writable: []string{"/srv"}, LogFile: "/log", Networks: []string{"shop"}, NetNS: "/ns",
		Addresses: []netip.Addr{netip.MustParseAddr("10.88.0.2")},
	}
	for name, test := range map[string]struct {
		storedName string
		isSaved    bool
		// listed is the number of containers in the snapshot, or 0 if Podman counts as down.
		listed int
	}{
		"with its last known state": {storedName: "ours", isSaved: true, listed: 2},
		"another program's":         {storedName: "theirs", listed: 1},
		"ours, never inspected":     {storedName: "ours"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := make(lockingPodman).engine(t)
				e.managed = func(name string) bool { return name == "ours" }
				e.lastKnown.dir = filepath.Join(t.TempDir(), "state")
				removedID := strings.Repeat("0", 64)
				e.lastKnown.save(Container{ID: removedID, Name: "removed"})
				if test.isSaved {
					e.lastKnown.save(saved)
				}
				storage := filepath.Join(e.root, defaultRoot)
				list, _ := json.Marshal([]storedContainer{{ID: hungID, Names: []string{test.storedName}}})
				if err := errors.Join(
					os.MkdirAll(filepath.Join(storage, "overlay-containers", hungID), 0o700),
					os.MkdirAll(filepath.Join(storage, "volumes", hungID), 0o700),
					os.WriteFile(filepath.Join(storage, "overlay-containers", "containers.json"), list, 0o600),
				); err != nil {
					t.Fatal(err)
				}

				var last Snapshot
				w := &watcher{engine: e, log: e.log, deliver: func(s Snapshot) { last = s }, known: map[string]sighting{}}
				_, err := w.refresh(t.Context(), map[string]time.Time{}, true)
				if test.listed == 0 {
					if _, again := w.refresh(t.Context(), nil, true); !errors.Is(err, ErrDown) || !errors.Is(again, ErrDown) {
						t.Errorf("refresh = %v and then %v, want ErrDown", err, again)
					}
					return
				}
				if err != nil || !last.Up || len(last.Containers) != test.listed {
					t.Fatalf("refresh = %v with %+v, want %d containers", err, last, test.listed)
				}
				if test.isSaved && !reflect.DeepEqual(last.Containers[1], saved) {
					t.Errorf("the locked container is %+v, want %+v", last.Containers[1], saved)
				}
				if ids := e.lastKnown.ids(); !slices.Contains(ids, freeID) || slices.Contains(ids, removedID) {
					t.Errorf("the saved containers are %v, want the free one and not the removed one", ids)
				}
				if all, err := e.Volumes(t.Context()); len(all) != 2 {
					t.Errorf("Volumes = %v, %v, want both volumes", all, err)
				}
			})
		})
	}
}

func TestLockedVolumeDoesNotBlockTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := make(lockingPodman).engine(t)
		e.rememberShare(Volume{Name: hungID, Options: map[string]string{"type": "nfs"}})
		if all, err := e.Volumes(t.Context()); len(all) != 2 {
			t.Errorf("Volumes = %v, %v, want both volumes", all, err)
		}
	})
}
