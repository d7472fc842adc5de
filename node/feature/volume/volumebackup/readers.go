package volumebackup

import (
	"path"
	"sync"
)

// readers counts the restores that use each backup. One may take hours, during which the backup must not expire.
type readers struct {
	mu     sync.Mutex
	counts map[string]int
}

// add notes a reader of a backup on a target, until done is called.
func (r *readers) add(target string, st *Store, name string) (done func()) {
	key := path.Join(target, st.root, name)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counts == nil {
		r.counts = map[string]int{}
	}
	r.counts[key]++
	return sync.OnceFunc(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.counts[key]--; r.counts[key] == 0 {
			delete(r.counts, key)
		}
	})
}

func (r *readers) has(target string, st *Store, name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts[path.Join(target, st.root, name)] > 0
}
