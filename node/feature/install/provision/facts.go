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

// facts is the result of inspecting a board.
type facts struct {
	kernel, machine string
	bits            int
	hostname        string
	// identity is equal for two addresses only if they refer to the same board.
	identity string
	// system is the display name of the OS. systemID and systemVersion come from os-release.
	system, systemID string
	systemVersion    int
	systemd, apt     bool
	memory           int64
	memoryCgroupOff  bool
	// skew is how far the board's clock is ahead of this machine's.
	skew time.Duration
	// missing lists the Debian names of the packages that the board lacks.
	missing []string
	// podman is Podman's major version, or 0 if it is not installed.
	podman                           int
	systemDisk, dataDisk, podmanDisk volume
	dataDir                          string
	// program is the installed piccolo binary. Its Version is empty if it is missing or does not run.
	program program
	// tarball is the digest of the tarball that an earlier run installed completely.
	tarball string
	// origin is the address of the first board in the earlier run that enrolled this board.
	origin string
	// upgrading is set during an upgrade, when the installed binary may still be rolled back.
	upgrading bool
	// member is nil if the board is not in a cluster.
	member *membership
	// nodeKey is set if node.key exists. Without a membership, it indicates an interrupted join.
	nodeKey bool
	// leftover names a file or directory in dataDir that holds cluster data.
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

// membership is the part of node.json that identifies the node and its cluster.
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

// parseFacts parses the output of inspect.sh. asked and answered are the local times before and after the script ran.
func parseFacts(text string, asked, answered time.Time) (*facts, error) {
	v := keyValues(text, "=")
	if v["end"] == "" {
		return nil, api.Unavailablef("inspect the board: the output is truncated")
	}
	number := func(s string) int64 {
		n, _ := strconv.ParseInt(s, 10, 64) // 0 means unknown
		return n
	}
	disk := func(s string) (d volume) {
		var writable string
		_, _ = fmt.Sscan(s, &writable, &d.free, &d.device) // missing fields count as no free space
		return volume{d.device, d.free << 10, writable == "yes"}
	}
	podman, _, _ := strings.Cut(strings.TrimPrefix(v["podman"], "podman version "), ".")
	f := &facts{
		kernel:          v["kernel"],
		machine:         v["machine"],
		bits:            int(number(v["bits"])),
		hostname:        v["hostname"],
		identity:        v["identity"],
		system:          v["system"],
		systemID:        v["system_id"],
		systemVersion:   int(number(v["system_version"])),
		systemd:         v["systemd"] != "",
		apt:             v["apt"] != "",
		memory:          number(v["memory"]) << 10,
		memoryCgroupOff: v["memory_cgroup"] == "off",
		missing:         strings.Fields(v["missing"]),
		podman:          int(number(podman)),
		systemDisk:      disk(v["disk_system"]),
		dataDisk:        disk(v["disk_data"]),
		podmanDisk:      disk(v["disk_podman"]),
		dataDir:         v["data_dir"],
		tarball:         v["tarball"],
		origin:          v["origin"],
		upgrading:       v["upgrading"] != "",
		nodeKey:         v["node_key"] != "",
		leftover:        v["leftover"],
	}
	if now := time.Unix(number(v["time"]), 0); now.After(answered) {
		f.skew = now.Sub(answered)
	} else if now.Before(asked) {
		f.skew = now.Sub(asked)
	}
	_ = json.Unmarshal([]byte(v["program"]), &f.program) // a broken binary counts as not installed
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

// during prefixes an error with the step in which it occurred, and preserves its kind and hint.
func during(step string, err error) error {
	if err == nil {
		return nil
	}
	e := *api.Classify(err)
	if e.Kind == api.KindInternal {
		e.Message = err.Error()
	}
	e.Message = step + ": " + e.Message
	e.Err = err
	return &e
}
