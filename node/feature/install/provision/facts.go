package provision

import (
	"context"
	_ "embed" // the scripts
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

//go:embed inspect.sh
var inspectScript string

// facts are what a board says of itself.
type facts struct {
	kernel, machine string
	bits            int
	hostname        string
	// identity is the same only where two addresses lead to one board.
	identity string
	// system is for people; systemID and systemVersion are those of os-release.
	system, systemID string
	systemVersion    int
	systemd, apt     bool
	memory           int64
	memoryCgroupOff  bool
	// skew is how far the board's clock is ahead of this machine's.
	skew time.Duration
	// missing are Debian's names of the packages that it lacks.
	missing []string
	// podman is the major version, 0 if there is none.
	podman                           int
	systemDisk, dataDisk, podmanDisk volume
	dataDir                          string
	// program is the installed piccolo; its Version is empty if none runs.
	program program
	// tarball is the digest of the one that an earlier run installed to the end.
	tarball string
	// origin is the leading board of the list with which an earlier run enrolled this one.
	origin string
	// upgrading: its program may be one on trial.
	upgrading bool
	// member is nil for a board that belongs to no cluster.
	member *membership
	// nodeKey without a membership is what an interrupted join leaves.
	nodeKey bool
	// leftover names a cluster's data in dataDir.
	leftover string
}

type volume struct {
	device   string
	free     int64
	writable bool
}

type program struct {
	Version string `json:"version"`
	Built   string `json:"build_time"`
}

// membership is the part of node.json that says whose a board is.
type membership struct {
	ID          string        `json:"id"`
	Name        string        `json:"name"`
	Role        topology.Role `json:"role"`
	Cluster     string        `json:"cluster"`
	ClusterID   string        `json:"cluster_id"`
	Fingerprint string        `json:"fingerprint"`
}

func (sh *shell) inspect(ctx context.Context) (*facts, error) {
	asked := time.Now()
	text, err := sh.do(ctx, script{text: inspectScript})
	if err != nil {
		return nil, during("inspect the board", err)
	}
	return parseFacts(text, asked, time.Now())
}

// parseFacts reads what inspect.sh printed between two times of this machine.
func parseFacts(text string, asked, answered time.Time) (*facts, error) {
	v := keyValues(text, "=")
	if v["end"] == "" {
		return nil, api.Unavailablef("inspect the board: its answer is cut off")
	}
	number := func(s string) int64 {
		n, _ := strconv.ParseInt(s, 10, 64) // 0 is unknown
		return n
	}
	disk := func(s string) (d volume) {
		var writable string
		_, _ = fmt.Sscan(s, &writable, &d.free, &d.device) // what is missing counts as no space
		return volume{d.device, d.free << 10, writable == "yes"}
	}
	podman, _, _ := strings.Cut(strings.TrimPrefix(v["podman"], "podman version "), ".")
	f := &facts{
		kernel: v["kernel"], machine: v["machine"], bits: int(number(v["bits"])), hostname: v["hostname"], identity: v["identity"],
		system: v["system"], systemID: v["system_id"], systemVersion: int(number(v["system_version"])),
		systemd: v["systemd"] != "", apt: v["apt"] != "", memory: number(v["memory"]) << 10, memoryCgroupOff: v["memory_cgroup"] == "off",
		missing: strings.Fields(v["missing"]), podman: int(number(podman)),
		systemDisk: disk(v["disk_system"]), dataDisk: disk(v["disk_data"]), podmanDisk: disk(v["disk_podman"]), dataDir: v["data_dir"],
		tarball: v["tarball"], origin: v["origin"], upgrading: v["upgrading"] != "", nodeKey: v["node_key"] != "", leftover: v["leftover"],
	}
	if now := time.Unix(number(v["time"]), 0); now.After(answered) {
		f.skew = now.Sub(answered)
	} else if now.Before(asked) {
		f.skew = now.Sub(asked)
	}
	_ = json.Unmarshal([]byte(v["program"]), &f.program) // a broken program is none
	if text, there := v["node"]; there {
		var m membership
		if json.Unmarshal([]byte(text), &m) == nil && m.ClusterID != "" {
			f.member = &m
		} else {
			f.leftover = "node.json"
		}
	}
	return f, nil
}

// during says in which step an error came about, and keeps its kind and hint.
func during(step string, err error) error {
	if err == nil {
		return nil
	}
	e := *api.Classify(err)
	if e.Kind == api.KindInternal {
		e.Message = err.Error()
	}
	e.Message, e.Err = step+": "+e.Message, err
	return &e
}
