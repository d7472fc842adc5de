package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/cli/internal/containercmd"
	"piccolo.io/piccolo/node/host/runtest"
)

func TestOlderFormsOfExecLeaveTheInputToTheScript(t *testing.T) {
	b := newBench(t)
	b.serve()
	t.Chdir(filepath.Dir(b.write("shop/compose.yaml", "services: {web: {image: x, container_name: front}}")))
	type result struct{ read, warned bool }
	for line, want := range map[string]result{
		"exec shop/web cat":         {warned: true},
		"exec -T web cat":           {warned: true},
		"exec -i=false web cat":     {},
		"exec -i web cat":           {read: true},
		"exec front cat":            {read: true},
		"-p shop exec web cat":      {read: true},
		"app run shop/web cat":      {warned: true},
		"app run --rm web cat":      {warned: true},
		"app run --no-deps web cat": {read: true},
		"run web cat":               {read: true},
	} {
		list, err := os.Open(b.write("list", "one\ntwo\n"))
		runtest.OK(t, err)
		b.err.Reset()
		a := b.app(&b.out)
		a.Streams.In = list
		code := a.run(t.Context(), strings.Fields("piccolo "+line))
		rest, err := io.ReadAll(list)
		runtest.OK(t, err)
		runtest.OK(t, list.Close())
		got := result{read: len(rest) == 0, warned: strings.Contains(b.err.String(), "use -i")}
		if code != 0 || got != want {
			t.Errorf("%s: got exit code %d and %+v, want 0 and %+v\n%s", line, code, got, want, &b.err)
		}
		for len(b.daemon.last) > 0 {
			<-b.daemon.last
		}
	}
}

func TestPipeOfASlowWriterCountsAsInput(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	runtest.OK(t, err)
	defer r.Close()
	defer w.Close()
	if !containercmd.MayHaveInput(r) {
		t.Error("mayHaveInput(an open, empty pipe) = false, want true")
	}
}
