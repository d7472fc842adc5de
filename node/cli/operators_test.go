package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/clustercmd"
	"piccolo.io/piccolo/node/cli/internal/containercmd"
	"piccolo.io/piccolo/node/cli/internal/display"
)

// Each example in docs/alerts.md is valid and survives a round trip through `alert config`.
func TestAlertsPageExamplesAreValid(t *testing.T) {
	page, err := os.ReadFile("../../docs/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	files := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(page, -1)
	b, mux := newBench(t), http.NewServeMux()
	var applied atomic.Pointer[alerting.Config]
	mux.HandleFunc("/api/v1/alerting", func(w http.ResponseWriter, r *http.Request) {
		if c := new(alerting.Config); json.NewDecoder(r.Body).Decode(c) == nil {
			applied.Store(c)
		}
		b.daemon.write(w, http.StatusOK, "application/json", applied.Load())
	})
	b.serveWith(mux)
	apply := func(text string) *alerting.Config {
		b.in = text
		if b.do(t.Context(), "alert", "apply", "-") != 0 {
			t.Fatalf("alert apply rejected %s: %s", text, b.err.String())
		}
		return applied.Load()
	}
	for _, file := range files {
		c := apply(string(file[1]))
		if err := c.Validate(func(string) (string, bool) { return "https://example.org/secret", true }); err != nil {
			t.Fatalf("the example %s is invalid: %v", file[1], err)
		}
		b.want(0, b.do(t.Context(), "alert", "config"), "", "")
		if again := apply(b.out.String()); !reflect.DeepEqual(c, again) {
			t.Errorf("%s: got %+v, want %+v", b.in, again, c)
		}
	}
	if len(files) < 3 {
		t.Errorf("%d files were found", len(files))
	}
}

func TestVerifyExportDetectsMissingAndChangedEntries(t *testing.T) {
	var head auth.AuditHead
	var lines []string
	for _, operation := range []string{"deploy", "scale <\u009b>", "stop"} {
		var e auth.AuditEntry
		var line bytes.Buffer
		e, head = head.Append(auth.AuditEntry{Operation: operation, Outcome: "ok"})
		if err := display.EncodeJSON(&line, e, ""); err != nil {
			t.Fatal(err)
		}
		lines = append(lines, line.String())
	}
	whole := strings.Join(lines, "")
	for text, want := range map[string]string{
		"\ufeff" + strings.ReplaceAll(whole, "\n", "\r\n"): "1 3 [] <nil>",
		lines[0] + lines[2]:                           "1 3 [entry 2 is missing] <nil>",
		strings.Replace(whole, "deploy", "remove", 1): "1 3 [entry 1 was changed] <nil>",
		whole[:len(whole)-9]:                          "line 3 is not an entry",
	} {
		file := filepath.Join(t.TempDir(), "audit.jsonl")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if v, err := clustercmd.VerifyExport(file); !strings.Contains(fmt.Sprint(v.First, v.Last, v.Problems, err), want) {
			t.Errorf("%+v, %v, want %s", v, err, want)
		}
	}
}

func TestSparklineScalesValuesAndShowsGaps(t *testing.T) {
	values := []*float32{new(float32(0)), nil, new(float32(35)), new(float32(70))}
	if got := containercmd.Sparkline(values) + fmt.Sprint(containercmd.MetricCells("cpu_percent", values)); got != "▁·▅█[CPU 0% 35% 70%]" {
		t.Errorf("sparkline and cells = %q, want a rising line with one gap, and 0%%, 35%% and 70%%", got)
	}
}
