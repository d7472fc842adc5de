package witness_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/chaos/witness"
)

// container is a stand-in whose data is a string.
type container struct {
	witness *witness.Witness
	name    string
	file    *string
	written int
}

func start(w *witness.Witness, label string, file *string) *container {
	c := &container{witness: w, name: w.Begin(label, "pi1"), file: file}
	*file += witness.Line(c.name, "start")
	w.Started(c.name, *file)
	return c
}

func (c *container) write() *container {
	c.written++
	*c.file += witness.Line(c.name, c.written)
	c.witness.Acknowledge(c.name, c.written)
	return c
}

func (c *container) stop() { *c.file += witness.Line(c.name, "stop") }

func TestChecks(t *testing.T) {
	// Each story begins with a container that has written one record to live. It returns the listed versions.
	for name, test := range map[string]struct {
		story func(w *witness.Witness, first *container, live *string) []string
		want  string
	}{
		"a move keeps everything": {story: func(w *witness.Witness, first *container, live *string) []string {
			first.stop()
			moved := *live
			start(w, "v2", &moved).write()
			return []string{moved, *live}
		}},
		"a torn write spoils no record": {story: func(w *witness.Witness, first *container, live *string) []string {
			*live += first.name[:5] + "\x00\x00"
			start(w, "v2", live).write()
			return []string{*live}
		}},
		"the old container stops after the new one has started": {
			story: func(w *witness.Witness, first *container, live *string) []string {
				start(w, "v2", live)
				first.stop()
				return []string{*live}
			},
			want: `two containers wrote to the same data: data.v1.run1 on pi1 wrote "stop" after data.v2.run2 on pi1 wrote "start"`,
		},
		"replicas share the data": {story: func(w *witness.Witness, first *container, live *string) []string {
			w.Share("v1")
			second := start(w, "v1", live)
			first.write()
			second.write()
			return []string{*live}
		}},
		"the sharing ends with its version of the file": {
			story: func(w *witness.Witness, first *container, live *string) []string {
				w.Share("v1")
				first.stop()
				second := start(w, "v2", live)
				start(w, "v3", live)
				second.write()
				return []string{*live}
			},
			want: `two containers wrote to the same data: data.v2.run2 on pi1 wrote "1" after data.v3.run3 on pi1 wrote "start"`,
		},
		"a replica writes while another reads": {story: func(w *witness.Witness, first *container, live *string) []string {
			second := w.Begin("v1", "pi1")
			read := *live
			first.write()
			w.Started(second, read)
			return []string{*live}
		}},
		"a service starts empty, and later gets its data back": {
			story: func(w *witness.Witness, first *container, live *string) []string {
				first.write().stop()
				start(w, "v2", new(string)).stop()
				start(w, "v1", live)
				return []string{*live}
			},
			want: "a service started without acknowledged records: data.v2.run2 on pi1 lacks 2 of 2, " +
				"from record 1 of data.v1.run1 on pi1 to record 2 of data.v1.run1 on pi1",
		},
		"a restore gives up what a board that is cut off still writes": {
			story: func(w *witness.Witness, first *container, live *string) []string {
				backup := *live
				w.GiveUp(w.Now())
				restored := start(w, "v1", &backup)
				first.write()
				restored.write().stop()
				start(w, "v2", &backup)
				return []string{backup, *live}
			},
		},
		"a restore gives up nothing from before the backup": {
			story: func(w *witness.Witness, first *container, live *string) []string {
				w.GiveUp(w.Now())
				first.write().stop()
				start(w, "v1", new(string))
				return []string{*live}
			},
			want: "a service started without acknowledged records: data.v1.run2 on pi1 lacks 1 of 2, " +
				"from record 1 of data.v1.run1 on pi1 to record 1 of data.v1.run1 on pi1",
		},
		"a restore gives up nothing of later writers": {
			story: func(w *witness.Witness, first *container, live *string) []string {
				first.stop()
				backup := *live
				w.GiveUp(w.Now())
				start(w, "v1", live).write().stop()
				start(w, "v2", &backup)
				return []string{*live}
			},
			want: "a service started without acknowledged records: data.v2.run3 on pi1 lacks 1 of 2, " +
				"from record 1 of data.v1.run2 on pi1 to record 1 of data.v1.run2 on pi1",
		},
		"records that were given up must stay listed": {
			story: func(w *witness.Witness, first *container, live *string) []string {
				backup := *live
				w.GiveUp(w.Now())
				first.write().stop()
				start(w, "v1", &backup)
				return []string{backup}
			},
			want: "acknowledged records are in no listed version: 1 of 2, " +
				"from record 2 of data.v1.run1 on pi1 to record 2 of data.v1.run1 on pi1",
		},
		"a deletion covers only the records that were given up": {
			story: func(w *witness.Witness, first *container, _ *string) []string {
				w.GiveUp(w.Now())
				first.write().stop()
				w.DeleteGivenUp()
				return nil
			},
			want: "acknowledged records are in no listed version: 1 of 2, " +
				"from record 1 of data.v1.run1 on pi1 to record 1 of data.v1.run1 on pi1",
		},
		"the records of other data do not count": {
			story: func(*witness.Witness, *container, *string) []string {
				other := start(witness.New("logs"), "v1", new(string)).write()
				return []string{*other.file}
			},
			want: "acknowledged records are in no listed version: 1 of 1, " +
				"from record 1 of data.v1.run1 on pi1 to record 1 of data.v1.run1 on pi1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := witness.New("data")
			live := new(string)
			listed := test.story(w, start(w, "v1", live).write(), live)
			unlisted := w.Listed(w.Now(), listed...)
			got := ""
			if err := errors.Join(append(w.Findings(), unlisted)...); err != nil {
				got = err.Error()
			}
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestWritersReportOverHTTP(t *testing.T) {
	var panel witness.Panel
	handler := panel.Handler(func(*http.Request) string { return "pi2" })
	post := func(path, body string) string {
		t.Helper()
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, path, strings.NewReader(body)))
		if answer.Code != http.StatusOK {
			t.Fatalf("%s: got status %d, want 200", path, answer.Code)
		}
		return answer.Body.String()
	}
	first := post("/data/begin/v1", "")
	post("/data/acknowledge/"+first+"/1", "")
	post("/data/acknowledge/"+first+"/2", "")
	post("/data/started/"+post("/data/begin/v2", ""), witness.Line(first, 1))

	got := fmt.Sprint(panel.Of("data").Findings())
	if want := "data.v2.run2 on pi2 lacks 1 of 2, from record 2 of"; !strings.Contains(got, want) {
		t.Errorf("got the findings %s, want %q", got, want)
	}
}
