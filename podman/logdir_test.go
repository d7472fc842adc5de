package podman_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"piccolo.io/piccolo/podman"
)

// memoryLog returns a LogDir with one container that is ready to start, and the size limit of its log.
func memoryLog(t *testing.T, dir string) (*podman.LogDir, podman.Container, int) {
	d, s := podman.NewLogDir(dir), podman.Spec{Name: "shop.web-1"}
	t.Cleanup(d.Close)
	ok(t, d.Assign(&s))
	c := podman.Container{ID: "c1", Name: s.Name, LogFile: s.LogOptions["path"]}
	ok(t, d.Prepare(c))
	limit, err := strconv.Atoi(s.LogOptions["max-size"])
	ok(t, err)
	return d, c, limit
}

func TestLogsSurviveRotation(t *testing.T) {
	dir := t.TempDir()
	d, container, _ := memoryLog(t, dir)
	c := startConmonAt(t, "k8s-file", container.LogFile)
	c.write(record(1, "F", "one") + record(2, "F", "two") + record(3, "P", "thr"))
	c.rotate()
	c.write(record(3, "F", "ee") + record(4, "F", "four"))
	read := func(o podman.LogOptions) string {
		var got []string
		ok(t, engine(t, c.socket, podman.Timeouts{}).Logs(t.Context(), "c1", o, func(l podman.LogLine) error {
			got = append(got, l.Text)
			return nil
		}))
		return strings.Join(got, " ")
	}
	for tail, want := range map[int]string{0: "one two three four", 1: "four", 3: "two three four", 9: "one two three four"} {
		if got := read(podman.LogOptions{Tail: tail}); got != want {
			t.Errorf("tail %d: got %q, want %q", tail, got, want)
		}
	}

	d.Close()
	c.rotate()
	c.rotate()
	c.write(record(9, "F", "nine"))
	podman.NewLogDir(dir).Close()
	if got := read(podman.LogOptions{}); got != "nine" {
		t.Errorf("after rotations without a daemon: got %q, which hides a gap", got)
	}
}

func TestFollowReportsAGap(t *testing.T) {
	c := startConmon(t, "k8s-file")
	c.write(record(1, "F", "one"))
	var got []string
	ok(t, engine(t, c.socket, podman.Timeouts{}).Logs(t.Context(), "c1", podman.LogOptions{Follow: true}, func(l podman.LogLine) error {
		if got = append(got, strings.Fields(l.Text)[0]); l.Text == "one" {
			c.rotate()
			c.write(record(2, "F", "lost"))
			c.rotate()
			c.write(record(3, "F", "three"))
			c.end()
		}
		return nil
	}))
	if want := []string{"one", "gap:", "three"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestCrashLoopIsBounded has runs that each stay below conmon's limit.
func TestCrashLoopIsBounded(t *testing.T) {
	d, c, limit := memoryLog(t, t.TempDir())
	for run := range 20 {
		f, err := os.OpenFile(c.LogFile, os.O_WRONLY|os.O_APPEND, 0)
		ok(t, err)
		_, err = f.WriteString(strings.Repeat(record(1, "F", strings.Repeat("x", 950)), limit/5000) + record(2, "F", fmt.Sprint("crash ", run)))
		ok(t, err)
		ok(t, f.Close())
		ok(t, d.Prepare(c))
		var last string
		ok(t, d.Tail(c, 1, func(l podman.LogLine) error { last = l.Text; return nil }))
		if last != fmt.Sprint("crash ", run) {
			t.Fatalf("run %d: the last line is %.20q", run, last)
		}
	}
	used := int64(0)
	ok(t, filepath.Walk(filepath.Dir(c.LogFile), func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			used += info.Size()
		}
		return nil
	}))
	if used > int64(2*limit) {
		t.Errorf("the log takes %d bytes; its limit is %d", used, limit)
	}
}

func TestSweepDeletesOnlyOrphanedLogs(t *testing.T) {
	d, c, _ := memoryLog(t, t.TempDir())
	creating := podman.Spec{Name: "creating"}
	ok(t, d.Assign(&creating))
	for _, step := range []struct {
		name  string
		found podman.Container
		err   error
		kept  bool
	}{
		{"not listed yet", c, nil, true},
		{"Podman is down", podman.Container{}, podman.ErrDown, true},
		{"damaged", podman.Container{}, podman.ErrRejected, true},
		{"recreated", podman.Container{Name: c.Name}, nil, false},
		{"removed", podman.Container{}, podman.ErrNotFound, false},
	} {
		ok(t, d.Prepare(c))
		_ = d.Sweep(t.Context(), nil, func(_ context.Context, name string) (podman.Container, error) {
			if name != c.Name {
				t.Errorf("inspected %s", name)
			}
			return step.found, step.err
		})
		if _, err := os.Stat(filepath.Dir(c.LogFile)); (err == nil) != step.kept {
			t.Errorf("%s: stat of the log directory = %v, want kept = %v", step.name, err, step.kept)
		}
	}
}

func TestAssignRespectsOwnDriverAndLogLimit(t *testing.T) {
	d := podman.NewLogDir(t.TempDir())
	defer d.Close()
	own := podman.Spec{Name: "own", LogDriver: "journald"}
	if err := d.Assign(&own); err != nil || own.LogDriver != "journald" {
		t.Errorf("a service's own driver became %s, %v", own.LogDriver, err)
	}
	for i := range 65 {
		s := podman.Spec{Name: fmt.Sprint("c", i)}
		if err := d.Assign(&s); (err == nil) != (i < 64) || (err == nil) != (s.LogDriver == "k8s-file") {
			t.Errorf("log %d: driver %q, %v", i+1, s.LogDriver, err)
		}
	}
}
