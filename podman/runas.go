package podman

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"
)

// account is a user of a container, in the form of the OCI runtime specification.
type account struct {
	UID    uint32   `json:"uid"`
	GID    uint32   `json:"gid"`
	Groups []uint32 `json:"additionalGids"`
	home   string
}

// accountKey names a user in one run of a container.
type accountKey struct {
	container, user string
	pid             int
}

// RunAs is like Run, for a user in the form NAME[:GROUP]. An empty user means the container's. In an image without sh
// and id, the command runs through Podman.
func (h *HealthChecker) RunAs(
	ctx context.Context, c Container, user string, command []string, timeout time.Duration,
) (HealthResult, error) {
	if user == "" {
		return h.Run(ctx, c, command, timeout)
	}
	if runtime, err := findRuntime("/proc", c); err == nil {
		if runtime.as = h.account(ctx, c, user, timeout); runtime.as != nil {
			if result, err := h.run(ctx, c, runtime, command, timeout); !errors.Is(err, errNoRuntime) {
				return result, err
			}
		}
	}
	return h.throughPodman(ctx, c.ID, user, command, timeout)
}

// account has Podman resolve a user, once for each run of the container. It returns nil if that fails.
func (h *HealthChecker) account(ctx context.Context, c Container, user string, timeout time.Duration) *account {
	key := accountKey{container: c.ID, user: user, pid: c.PID}
	if known, ok := h.accounts.Load(key); ok {
		return known.(*account)
	}
	result, _ := h.throughPodman(ctx, c.ID, user, []string{"sh", "-ec", `id -u; id -g; id -G; echo "=$HOME"`}, timeout)
	numbers, home, _ := strings.Cut(result.Output, "=")
	var ids []uint32
	for word := range strings.FieldsSeq(numbers) {
		id, err := strconv.ParseUint(word, 10, 32)
		if err != nil {
			return nil
		}
		ids = append(ids, uint32(id))
	}
	if !result.Passed || len(ids) < 3 || len(result.Output) >= maxHealthOutput/2 { // long output loses its beginning
		return nil
	}
	for old := range h.accounts.Range {
		if k := old.(accountKey); !InContainer("/proc", k.pid, k.container) {
			h.accounts.Delete(k)
		}
	}
	a := &account{ids[0], ids[1], ids[2:], home}
	h.accounts.Store(key, a)
	return a
}

// apply makes an OCI process run as the user. Only root gets capabilities.
func (a *account) apply(process map[string]json.RawMessage) {
	var env []string
	var before struct{ Bounding []string }
	// Both fields are optional.
	_ = json.Unmarshal(process["env"], &env)
	_ = json.Unmarshal(process["capabilities"], &before)
	env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, "HOME=") })
	all := append([]string{}, before.Bounding...)
	capabilities := map[string][]string{"bounding": all}
	if a.UID == 0 {
		capabilities["effective"] = all
		capabilities["permitted"] = all
	}
	overrides := map[string]any{"user": a, "env": append(env, "HOME="+a.home), "capabilities": capabilities}
	for key, value := range overrides {
		process[key], _ = json.Marshal(value) // cannot fail
	}
}
