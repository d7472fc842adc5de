package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/topology"
)

func TestRepeatedJoinChangesNothing(t *testing.T) {
	b := newBench(t)
	b.booted, b.member, b.service.running = true, true, true
	b.serve()
	b.want(0, b.do(t.Context(), "join", "m", "--token", "t", "--label", "a=b"), "is a sub of cluster farm",
		"already in cluster farm. Nothing was changed, and 10.0.0.1:7443 was not contacted.\nTo change the node's labels, run: piccolo node label board-1", "join")
	b.booted, b.did = false, nil
	b.want(0, b.do(t.Context(), "join", "m", "--token", "t", "--foreground"), "is a sub of cluster farm", "already in cluster farm", "join")
	if b.join.Role != "" {
		t.Errorf("join requested the role %q, although the user gave none", b.join.Role)
	}
}

func TestJoinAgainWithoutADaemonBringsItUp(t *testing.T) {
	b := newBench(t)
	b.booted, b.member = true, true
	b.want(0, b.do(t.Context(), "join", "m", "--token", "t"), "Ready after", "its daemon is not responding. Starting it now", "join", "install", "start", "reload")

	b = newBench(t) // no systemd here
	b.member = true
	ctx, cancel := context.WithCancel(t.Context())
	a := b.app(writerFunc(func(p []byte) { b.out.Write(p); cancel() }))
	b.want(0, a.run(ctx, []string{"piccolo", "join", "m", "--token", "t"}), "Ready after", "The daemon runs in this terminal", "join", "run")
}

func TestJoinOfARemovedNodeSaysSo(t *testing.T) {
	b := newBench(t)
	b.member, b.daemon.removed = true, true
	b.serve()
	b.want(4, b.do(t.Context(), "join", "m", "--token", "t"), "", "no longer a node of its cluster: board-1 was removed\nHint: run `piccolo leave`", "join")
}

func TestJoinBringsUpARemovedNodeAndSaysSo(t *testing.T) {
	for _, systemd := range []bool{true, false} {
		b := newBench(t)
		b.member, b.booted, b.daemon.removed, b.daemon.status = true, systemd, true, topology.StatusInitializing
		code := b.do(t.Context(), "join", "m", "--token", "t")
		if code != 4 || !strings.Contains(b.err.String(), "board-1 was removed") || b.out.Len() > 0 {
			t.Errorf("systemd %v: exit %d: %s%s", systemd, code, b.out.String(), b.err.String())
		}
	}
}

func TestJoinFindsAnotherNodesDaemon(t *testing.T) {
	b := newBench(t)
	b.member, b.daemon.other = true, true
	b.serve()
	b.want(4, b.do(t.Context(), "join", "m", "--token", "t"), "", "another node: board-9", "join")
}

func TestInterruptedSaysSo(t *testing.T) {
	b := newBench(t)
	b.fail = fmt.Errorf("join cluster at m: wait for approval: %w; the request stands", context.Canceled)
	b.want(5, b.do(t.Context(), "join", "m", "--token", "t"), "", "wait for approval: interrupted; the request stands", "join") // not a Ctrl-C
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	b.did = nil
	b.want(130, b.do(ctx, "join", "m", "--token", "t"), "", "Error: join cluster at m: wait for approval: interrupted; the request stands\n", "join")
	// Any error after an interrupt is reported as an interruption.
	b.did, b.fail = nil, errors.New("podman save: signal: killed")
	b.want(130, b.do(ctx, "join", "m", "--token", "t"), "", "Error: interrupted: podman save: signal: killed\n", "join")
	b.did, b.fail = nil, nil
	b.want(130, b.do(ctx, "check"), "cannot join yet", "", "check  false")
	b.did = nil
	b.want(130, b.do(ctx, "logs", "shop"), "", "interrupted")
	b.want(0, b.do(ctx, "logs", "-f", "shop"), "", "") // the normal way to stop
}

func TestInterruptedRecoveryIsNoFailure(t *testing.T) {
	conn, err := client.NewHTTP(client.HTTPOptions{Socket: "/nowhere/piccolo.sock"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := boardcmd.UntilRecovered(ctx, conn, 2); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "the recovery continues") {
		t.Error(err)
	}
}

func TestMalformedSavedTokenIsInvalid(t *testing.T) {
	if _, err := newBench(t).app(io.Discard).DialServer("https://127.0.0.1", "nonsense"); kit.Classify(err).Kind != api.KindInvalid {
		t.Error(err)
	}
}

func TestDumbTerminalHasNoColor(t *testing.T) {
	for env, color := range map[string]bool{"TERM=xterm": true, "TERM=dumb": false, "TERM=": true, "NO_COLOR=1": false} {
		b := newBench(t)
		name, value, _ := strings.Cut(env, "=")
		b.env[name] = value
		a := b.app(&b.out)
		a.IsTerminal = func(any) bool { return true }
		if got := a.Paint(display.Red, "x"); (got != "x") != color {
			t.Errorf("with %s, Paint = %q; want color: %t", env, got, color)
		}
	}
}

func TestWithoutAClusterLeaveAndRunEndAlike(t *testing.T) {
	b := newBench(t)
	b.want(3, b.do(t.Context(), "leave"), "", "this machine belongs to no cluster")
	b.want(5, b.do(t.Context(), "node", "label", "board-1", "a=b"), "", "this machine is not in a cluster\nHint: run `piccolo init` to create a cluster")
	b.fail = setup.Member(config.Options{DataDir: b.dir})
	b.want(3, b.do(t.Context(), "run"), "", "this machine belongs to no cluster", "run")
	// A member whose daemon is down gets a different error.
	b = newBench(t)
	b.write("data/node.json", `{"version":1,"id":"n-1","role":"sub"}`)
	b.want(5, b.do(t.Context(), "leave", "--yes"), "", "cannot connect to the piccolo daemon")
	// It needs no token to start again.
	b.booted, b.member = true, true
	b.want(0, b.do(t.Context(), "join"), "Ready after", "its daemon is not responding. Starting it now", "join", "install", "start", "reload")
}

func TestLeaveAndResetDisableOnlyOwnService(t *testing.T) {
	b := newBench(t)
	b.booted = true
	b.serve()
	b.want(0, b.do(t.Context(), "leave", "--yes"), "has left its cluster", "", "disable")
	if got := <-b.daemon.last; got != "leave" {
		t.Errorf("the daemon received %q, want leave", got)
	}
	b.did = nil
	b.want(0, b.do(t.Context(), "reset", "-y"), "Deleted the node in "+b.env["PICCOLO_DATA_DIR"], "", "reset", "disable")
	b.did, b.fail = nil, datadir.ErrLocked
	b.want(4, b.do(t.Context(), "reset", "-y"), "", "another piccolo process is using", "reset")
	b.did, b.fail = nil, nil
	b.want(0, b.do(t.Context(), "reset", "-y", "--data-dir", "/elsewhere"), "", "", "reset") // another node's service stays

	// Without a node, there is no confirmation prompt.
	b.did, b.empty = nil, true
	b.want(0, b.do(t.Context(), "reset"), "No node found in "+b.env["PICCOLO_DATA_DIR"]+"; nothing was deleted.", "")
}

func TestLeaveAndResetWarnAboutRecoveryKey(t *testing.T) {
	b := newBench(t)
	b.serve()
	b.write("data/"+datadir.RecoveryKeyFile, "")
	b.want(0, b.do(t.Context(), "leave", "--yes"), "has left its cluster", "recovery.key will be deleted too")
	b.want(0, b.do(t.Context(), "reset", "--yes"), "Deleted the node", "recovery.key will be deleted too", "reset")
}

func TestLeaveOfARemovedNode(t *testing.T) {
	b := newBench(t)
	b.daemon.removed = true
	b.serve()
	b.want(0, b.do(t.Context(), "leave", "--yes"), "was already removed", "")
}

// A signal cancels the context with a cause, which must not be reported as a lost connection.
func TestInterruptedExportIsNoLostConnection(t *testing.T) {
	b := newBench(t)
	ctx, interrupt := context.WithCancelCause(t.Context())
	defer interrupt(nil)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/v1/volumes/{volume}", func(w http.ResponseWriter, _ *http.Request) { b.daemon.write(w, 200, "application/json", struct{}{}) })
	mux.HandleFunc("POST /api/v1/volumes/{volume}/export", func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write(make([]byte, 8<<20)) // returns once the client is reading
		interrupt(errors.New("interrupt signal received"))
		<-r.Context().Done()
	})
	b.serveWith(mux)
	b.want(130, b.do(ctx, "volume", "export", "shop/db", b.dir+"/db.tar"), "", "Error: interrupted\n")
	if left := files(t, b.dir); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
}
