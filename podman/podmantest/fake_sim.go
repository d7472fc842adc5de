package podmantest

import (
	"maps"
	"net/http"
	"slices"

	"piccolo.io/piccolo/podman"
)

// Intercept passes each request to around, which either calls serve or answers itself. Only then can
// volumes be removed.
func (f *Fake) Intercept(around func(op string, w http.ResponseWriter, r *http.Request, serve func())) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.around = around
}

func (f *Fake) intercept(op string, w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	around := f.around
	f.mu.Unlock()
	switch {
	case around != nil:
		around(op, w, r, func() { f.serve(op, w, r) })
	case op == OpRemoveVolume:
		http.Error(w, http.StatusText(http.StatusMethodNotAllowed), http.StatusMethodNotAllowed)
	default:
		f.serve(op, w, r)
	}
}

// NumberFrom makes the IDs of containers and anonymous volumes begin after n, so that they differ between fakes.
func (f *Fake) NumberFrom(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.serial = n
}

// Containers returns all containers, by ID.
func (f *Fake) Containers() (all []podman.Container) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.sorted() {
		all = append(all, *c)
	}
	return all
}

// VolumeNames returns the names of all volumes.
func (f *Fake) VolumeNames() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.volumes))
}

// Exit ends the container whose main process has the PID, if there is one.
func (f *Fake) Exit(pid, code int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.containers {
		if c.PID == pid {
			f.end(c, code)
		}
	}
}

// CutPower ends all containers without recording their exits.
func (f *Fake) CutPower() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.containers {
		if c.PID != 0 {
			f.end(c, 0)
			c.CutOff = true
		}
	}
}
