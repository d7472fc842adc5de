package api_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// written is a line of a container at a second.
type written struct {
	second int
	text   string
}

func write(c *stream.Conn, lines ...written) {
	for _, l := range lines {
		b, err := json.Marshal(streamproto.LogLine{Time: now().Add(time.Duration(l.second) * time.Second), Stream: "stdout", Text: l.text})
		if err != nil {
			panic(err)
		}
		_ = c.Write(streamproto.PieceStdout, append(b, '\n'))
	}
}

// shop has a container of an app on each of three nodes, that write as serve says.
func shop(serve func(c *stream.Conn, node string, r streamproto.StreamRequest)) *snapshot {
	f := newSnapshot()
	f.list = nil
	for i, node := range []string{"n-main", "n-sub", "n-down"} {
		f.list = append(f.list, workload.Container{
			ID: fmt.Sprintf("c%d", i), Name: "web-" + node, State: "running", Node: node, NodeName: strings.TrimPrefix(node, "n-"), Labels: labels("web", fmt.Sprint(i)),
		})
	}
	f.streams = serve
	return f
}

func read(ctx context.Context, t testing.TB, f *snapshot, r api.AppLogRequest) ([]string, error) {
	var got []string
	r.App, r.Tail = "shop", streamproto.AllLines
	err := f.serve(t, true).AppLogs(ctx, admin, r, func(l streamproto.LogLine) error {
		got = append(got, l.NodeName+":"+l.Stream[:3]+":"+l.Text)
		return nil
	})
	return got, err
}

// TestMergeIsInOrder, whatever the containers wrote.
func TestMergeIsInOrder(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		lines := map[string][]written{}
		total := 0
		for _, node := range []string{"n-main", "n-sub", "n-down"} {
			seconds := rapid.SliceOfN(rapid.IntRange(0, 50), 0, 40).Draw(rt, node)
			slices.Sort(seconds)
			for i, s := range seconds {
				lines[node] = append(lines[node], written{s, fmt.Sprintf("%02d %s %d", s, node, i)})
			}
			total += len(seconds)
		}
		got, err := read(t.Context(), t, shop(func(c *stream.Conn, node string, _ streamproto.StreamRequest) { write(c, lines[node]...) }), api.AppLogRequest{})
		if err != nil || len(got) != total {
			rt.Fatalf("%d lines, want %d, %v", len(got), total, err)
		}
		at := func(line string) string { return strings.SplitN(line, ":", 3)[2][:2] }
		if !slices.IsSortedFunc(got, func(a, b string) int { return strings.Compare(at(a), at(b)) }) {
			rt.Fatalf("not in order: %v", got)
		}
	})
}

// TestMergeReportsFailedNodesAndContinues covers a node that hangs and one that disconnects.
func TestMergeReportsFailedNodesAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		got, err := read(t.Context(), t, shop(func(c *stream.Conn, node string, _ streamproto.StreamRequest) {
			switch node {
			case "n-main":
				write(c, written{1, "a"}, written{3, "c"})
			case "n-sub":
				write(c, written{2, "b"})
				<-c.Done()
			case "n-down":
				_ = c.Close()
			}
		}), api.AppLogRequest{})
		want := []string{
			"down:pic:read logs of web-n-down on down: lost connection to the node", "main:std:a", "sub:std:b",
			"sub:pic:no response from node sub for 10s: some lines are missing", "main:std:c",
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("lines = %q, %v, want %q", got, err, want)
		}
		if took := time.Since(began); took > 11*time.Second {
			t.Errorf("it took %s", took)
		}
	})
}

// TestMergeOfASlowBoard: a board that takes its logs one after the other loses none of them.
func TestMergeOfASlowBoard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := shop(func(c *stream.Conn, _ string, r streamproto.StreamRequest) {
			n := int(r.Logs.Container[1] - '0')
			select {
			case <-time.After(time.Duration(n) * 8 * time.Second):
				write(c, written{-n, r.Logs.Container})
			case <-c.Done():
			}
		})
		for i := range f.list {
			f.list[i].Node, f.list[i].NodeName = "n-sub", "sub"
		}
		got, err := read(t.Context(), t, f, api.AppLogRequest{})
		if want := []string{"sub:std:c2", "sub:std:c1", "sub:std:c0"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("lines = %q, %v, want %q", got, err, want)
		}
	})
}

// TestFollowedLogsAreOrderedWithinTheWindow puts lines in order that come within the window, waits for no quiet node,
// and takes up what comes later.
func TestFollowedLogsAreOrderedWithinTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := shop(nil)
		var late sync.Mutex
		runs := map[string]int{}
		f.streams = func(c *stream.Conn, node string, r streamproto.StreamRequest) {
			late.Lock()
			runs[r.Logs.Container]++
			run := runs[r.Logs.Container]
			late.Unlock()
			switch r.Logs.Container {
			case "c0":
				write(c, written{2, "second"})
				time.Sleep(time.Minute)
				write(c, written{70, "alone"})
			case "c1":
				if time.Sleep(100 * time.Millisecond); run > 1 {
					write(c, written{1, "first"}, written{80, "again"}) // what was read is read once
					break
				}
				write(c, written{1, "first"})
				return // it ends, and is started again
			case "c3":
				write(c, written{90, "new"})
			}
			<-c.Done()
		}
		ctx, cancel := context.WithCancel(t.Context())
		changed := make(chan struct{}, 1)
		type heard struct {
			text string
			at   time.Duration
		}
		var got []heard
		began := time.Now()
		s := f.serve(t, true)
		ended := make(chan error, 1)
		go func() {
			ended <- s.AppLogs(ctx, admin, api.AppLogRequest{App: "shop", LogRequest: streamproto.LogRequest{Follow: true, Tail: streamproto.AllLines}, Changed: changed}, func(l streamproto.LogLine) error {
				got = append(got, heard{l.Text, time.Since(began)})
				return nil
			})
		}()
		time.Sleep(90 * time.Second)
		f.mu.Lock()
		f.list = append(f.list, workload.Container{ID: "c3", Name: "web-new", State: "running", Node: "n-main", NodeName: "main", Labels: labels("web", "4")})
		f.mu.Unlock()
		changed <- struct{}{}
		time.Sleep(time.Second)
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("ended with %v, want Canceled", err)
		}
		var texts []string
		for _, h := range got {
			texts = append(texts, h.text)
		}
		if strings.Join(texts, " ") != "first second again alone new" {
			t.Fatalf("lines = %v, want first, second, again, alone, new", got)
		}
		if got[1].at > 300*time.Millisecond || got[3].at > time.Minute+300*time.Millisecond {
			t.Errorf("lines wait too long: %v", got)
		}
	})
}

func TestUnreadLogLinesDoNotAccumulate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		sent := 0
		f := shop(func(c *stream.Conn, _ string, _ streamproto.StreamRequest) {
			for range 10_000 {
				write(c, written{1, strings.Repeat("x", 1000)})
				mu.Lock()
				sent += 1000
				mu.Unlock()
				select {
				case <-c.Done():
					return
				default:
				}
			}
		})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			ended <- f.serve(t, true).AppLogs(ctx, admin, api.AppLogRequest{App: "shop", LogRequest: streamproto.LogRequest{Tail: -1}}, func(streamproto.LogLine) error {
				<-ctx.Done()
				return ctx.Err()
			})
		}()
		synctest.Wait()
		mu.Lock()
		if sent > 3*(2*stream.Window+64<<10) {
			t.Errorf("%d bytes were taken from the nodes", sent)
		}
		mu.Unlock()
		cancel()
		<-ended
	})
}

// TestLogsResumeWhenALostNodeReturns: what a container wrote while its node was cut off is shown when the node is back,
// also where the container has ended; where it was removed before that, a line says from when on it is missing.
func TestLogsResumeWhenALostNodeReturns(t *testing.T) {
	lost := []string{"sub:std:a", "sub:pic:read logs of web-n-sub on sub: lost connection to the node"}
	for name, c := range map[string]struct {
		there bool
		want  []string
	}{
		"ended": {true, append(lost[:2:2], "sub:pic:reconnected: the missed lines follow", "sub:std:b")},
		"rotated": {true, append(lost[:2:2], "sub:pic:reconnected: the missed lines follow",
			"sub:pic:gap: lines may be missing: the node no longer has those before "+now().Add(5*time.Second).UTC().Format(time.RFC3339), "sub:std:b")},
		"removed": {false, append(lost[:2:2],
			"sub:pic:container was removed before its log could be read: lines after "+now().Add(time.Second).UTC().Format(time.RFC3339)+" are missing")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				runs := 0
				f := shop(nil)
				f.list = f.list[1:2]
				f.streams = func(c *stream.Conn, _ string, _ streamproto.StreamRequest) {
					if runs++; runs > 1 {
						if name != "rotated" {
							write(c, written{1, "a"})
						}
						write(c, written{5, "b"})
						return
					}
					write(c, written{1, "a"})
					time.Sleep(time.Second)
					_ = c.Close()
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				changed := make(chan struct{}, 1)
				set := func(list ...workload.Container) {
					f.mu.Lock()
					f.list = list
					f.mu.Unlock()
					changed <- struct{}{}
				}
				sub := f.list[0]
				go func() {
					time.Sleep(2 * time.Second)
					lost := sub
					lost.AsOf = new(time.Time)
					set(lost)
					time.Sleep(time.Minute)
					if sub.State = "exited"; c.there {
						set(sub)
					} else {
						set()
					}
					time.Sleep(time.Minute)
					cancel()
				}()
				got, err := read(ctx, t, f, api.AppLogRequest{LogRequest: streamproto.LogRequest{Follow: true}, Changed: changed})
				if !errors.Is(err, context.Canceled) || !slices.Equal(got, c.want) {
					t.Errorf("lines = %q, %v, want %q and context.Canceled", got, err, c.want)
				}
			})
		})
	}
}

// TestEmptyLogIsRequestedAgain: a container that wrote nothing until its node was lost, or that could not be read at
// all, is read again as it was asked for, and not from its first line on.
func TestEmptyLogIsRequestedAgain(t *testing.T) {
	for name, x := range map[string]struct {
		tail int
		ends bool // the first read, rather than to break off
		want []string
	}{
		"a tail":                         {20, false, []string{"20", "20", "20"}},
		"a tail of nothing":              {20, true, []string{"20", "-1", "-1"}},
		"only new lines":                 {0, false, []string{"0", "-1 since 0s", "-1 since 0s"}},
		"only new lines, and it has run": {0, true, []string{"0", "-1 since 0s", "-1 since 0s"}},
		"all":                            {streamproto.AllLines, false, []string{"-1", "-1", "-1"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				asked := make(chan string, 3)
				f := shop(func(c *stream.Conn, _ string, r streamproto.StreamRequest) {
					said := fmt.Sprint(r.Logs.Tail)
					if !r.Logs.Since.IsZero() {
						said += " since " + r.Logs.Since.Sub(began).String()
					}
					asked <- said
					select {
					case <-time.After(5 * time.Second):
					case <-c.Done():
					}
					if len(asked) > 1 || !x.ends {
						_ = c.Close()
					}
				})
				f.list = f.list[1:2]
				ctx, cancel := context.WithTimeout(t.Context(), 18*time.Second) // in the third read
				defer cancel()
				err := f.serve(t, true).AppLogs(ctx, admin, api.AppLogRequest{App: "shop", LogRequest: streamproto.LogRequest{Follow: true, Tail: x.tail}}, func(streamproto.LogLine) error { return nil })
				if !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("ended with %v, want DeadlineExceeded", err)
				}
				synctest.Wait() // every request has been recorded
				close(asked)
				var got []string
				for s := range asked {
					got = append(got, s)
				}
				if !slices.Equal(got, x.want) {
					t.Errorf("%q, want %q", got, x.want)
				}
			})
		})
	}
}
