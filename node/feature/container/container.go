package container

import (
	"cmp"
	"context"
	"io"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"unicode/utf8"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
)

// Command is the name of the hidden command that runs Main, and of the nodes' handler.
const Command = "container-access"

// Target selects a container. Of one that is not running, only the mounts can be copied.
type Target struct {
	App     string `path:"app"`
	Service string `path:"service"`
	// Slot is a number or a node name. The default is the lowest running slot.
	Slot string `query:"slot"`
}

func (t Target) String() string { return strings.TrimSuffix(t.App+"/"+t.Service+"/"+t.Slot, "/") }

// isAway reports whether the target would select an instance on a lost node, if that node were connected.
func (t Target) isAway(instances []workload.InstanceStatus) bool {
	for _, i := range instances {
		inSlot := t.Slot == "" || t.Slot == i.Slot || t.Slot == i.NodeName
		lost := i.State == workload.StateLost
		if i.Service == t.Service && inSlot && (lost || i.State.Runs()) {
			return lost
		}
	}
	return false
}

// ReadRequest selects a file or directory in a container.
type ReadRequest struct {
	Target
	// Path is absolute.
	Path    string    `query:"path"`
	Archive io.Writer `download:"tar"`
	// Again marks the repetition of an interrupted request. If the instance's node is restarting, the request is then
	// interrupted again, instead of selecting another instance or none.
	Again bool `query:"again"`
}

// Read downloads a file or directory as a tar archive.
var Read = op.Op[ReadRequest, op.None]{
	ID:      "readContainerFiles",
	Route:   "GET /api/v1/apps/{app}/services/{service}/files",
	Summary: "copy files from a container",
	Needs:   auth.ContainersExec, Flags: op.Long | op.HandlerAudits,
	On:    func(r ReadRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r ReadRequest) (string, string) { return "copy from", r.String() + ":" + r.Path },
	Check: func(r ReadRequest) error { return checkPath(r.Path) },
}

// WriteRequest uploads a file or directory to a container.
type WriteRequest struct {
	Target
	// Path is absolute. If it is an existing directory, the copy is created in it.
	Path    string    `query:"path"`
	Archive io.Reader `upload:"tar"`
	// Again marks the repetition of an interrupted request, as for a download.
	Again bool `query:"again"`
}

// Write unpacks a tar archive of one file, or of a directory followed by its contents. A file is replaced only by a
// complete copy.
var Write = op.Op[WriteRequest, op.None]{
	ID:      "writeContainerFiles",
	Route:   "PUT /api/v1/apps/{app}/services/{service}/files",
	Summary: "copy files to a container",
	Needs:   auth.ContainersExec, Flags: op.Long | op.HandlerAudits,
	On:    func(r WriteRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r WriteRequest) (string, string) { return "copy to", r.String() + ":" + r.Path },
	Check: func(r WriteRequest) error { return checkPath(r.Path) },
}

func checkPath(p string) error {
	if !path.IsAbs(p) || !filepath.IsLocal("."+p) || len(p) > 4096 || strings.ContainsRune(p, 0) {
		return api.Invalidf("invalid path %.200q: must be an absolute path that stays inside the container", p)
	}
	if !utf8.ValidString(p) { // JSON would replace the invalid bytes
		return api.Invalidf("invalid path %.200q: must be UTF-8", p).WithHint("copy its parent directory instead")
	}
	return nil
}

// ConnectRequest selects a TCP port of a container.
type ConnectRequest struct {
	Target
	Port int `query:"port"`
	// Check only verifies that the container runs and that the caller may connect.
	Check bool      `query:"check"`
	In    io.Reader `upload:"bytes"`
	Out   io.Writer `download:"bytes"`
}

// Connect opens a TCP connection from inside a container to one of its ports. The bodies of the request and the
// response carry the two directions at the same time.
var Connect = op.Op[ConnectRequest, op.None]{
	ID:      "connectToContainer",
	Route:   "POST /api/v1/apps/{app}/services/{service}/connect",
	Summary: "connect to a container's port",
	Needs:   auth.ContainersExec, Flags: op.Long | op.HandlerAudits,
	On: func(r ConnectRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r ConnectRequest) (string, string) {
		return "forward port", r.String() + ":" + strconv.Itoa(r.Port)
	},
	Check: func(r ConnectRequest) error {
		if r.Port < 1 || r.Port > 65535 {
			return api.Invalidf("invalid port %d: must be between 1 and 65535", r.Port)
		}
		return nil
	},
}

// job is a request to a node, which adds PID and passes it to Main. It has one of Read, Write and Port.
type job struct {
	Container string `json:"container"`
	PID       int    `json:"pid,omitempty"`
	Read      string `json:"read,omitempty"`
	Write     string `json:"write,omitempty"`
	Port      int    `json:"port,omitempty"`
	// Source and Target take the place of PID if the container is not running. They describe the mount with the path.
	Source string `json:"source,omitempty"`
	Target string `json:"target,omitempty"`
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	// run passes j to the target's node, and calls use with the stream. A nil use only checks the target.
	run := func(
		ctx context.Context, p auth.Principal, t Target, operation, resource string, j job,
		use func(feature.Stream) error,
	) error {
		enter := h.Cluster.EnterMounts
		if j.Port != 0 || use == nil {
			enter = h.Cluster.Enter
		}
		return enter(ctx, p, t.App, t.Service, t.Slot, operation, resource, func(node, container string) error {
			j.Container = container
			if use == nil {
				return nil
			}
			s, err := h.Open(ctx, node, Command, j)
			if err != nil {
				return err
			}
			defer s.Close()
			return use(s)
		})
	}
	op.HandleAction(h.Router, Read, func(ctx context.Context, p auth.Principal, r ReadRequest) error {
		if r.Again && r.isAway(h.Cluster.Instances(r.App)) {
			return api.Interruptedf("cannot copy from %s: its node is lost", r.Target).
				WithHint("run `piccolo app show %s` to see its instances", r.App)
		}
		operation, resource := Read.Audit(r)
		return run(ctx, p, r.Target, operation, resource, job{Read: r.Path}, func(s feature.Stream) error {
			return copyStream(r.Archive, s)
		})
	})
	op.HandleAction(h.Router, Write, func(ctx context.Context, p auth.Principal, r WriteRequest) error {
		if r.Again && r.isAway(h.Cluster.Instances(r.App)) {
			return api.Interruptedf("cannot copy to %s: its node is lost", r.Target).
				WithHint("run `piccolo app show %s` to see its instances", r.App)
		}
		operation, resource := Write.Audit(r)
		return run(ctx, p, r.Target, operation, resource, job{Write: r.Path}, func(s feature.Stream) error {
			err := send(s, r.Archive)
			return cmp.Or(copyStream(io.Discard, s), err)
		})
	})
	op.HandleAction(h.Router, Connect, func(ctx context.Context, p auth.Principal, r ConnectRequest) error {
		operation, resource := Connect.Audit(r)
		use := func(s feature.Stream) error {
			_, _ = r.Out.Write(nil) // sends the headers; a lost client cancels ctx
			return relay(s, r.In, r.Out)
		}
		if r.Check {
			use = nil
		}
		return run(ctx, p, r.Target, operation, resource, job{Port: r.Port}, use)
	})
}

// duplex is a connection whose directions end separately.
type duplex interface {
	io.ReadWriteCloser
	CloseWrite() error
}

func copyStream(to io.Writer, from io.Reader) error {
	_, err := io.Copy(to, from)
	return err
}

// send copies in to c and ends that direction.
func send(c duplex, in io.Reader) error { return cmp.Or(copyStream(c, in), c.CloseWrite()) }

// relay copies both directions until c has nothing more to read. It does not wait for a pending read of in.
func relay(c duplex, in io.Reader, out io.Writer) error {
	go func() { _ = send(c, in) }() // a broken connection also fails the other direction
	return copyStream(out, c)
}
