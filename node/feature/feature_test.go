package feature_test

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/store/storetest"
)

func TestMain(m *testing.M) { storetest.VerifyMain(m) }

func TestSubRefusesFeatures(t *testing.T) {
	t.Parallel()
	c := featuretest.Start(t, Serve)
	_, err := List.Call(t.Context(), c.Sub(), op.None{})
	c.WantError(err, api.KindUnavailable, "this node is a sub")
}

func TestLimitHoldsUnderConcurrentWrites(t *testing.T) {
	t.Parallel()
	c := featuretest.Start(t, Serve)
	admin := c.As(auth.RoleAdmin)
	var writers sync.WaitGroup
	for i := range 25 {
		writers.Go(func() {
			if _, err := Put.Call(t.Context(), admin, Note{Name: fmt.Sprint("n", i)}); err != nil {
				c.WantError(err, api.KindConflict, "too many notes: the limit is 20")
			}
		})
	}
	writers.Wait()
	list, err := List.Call(t.Context(), admin, op.None{})
	if len(list) != 20 {
		t.Fatalf("got %d notes, %v", len(list), err)
	}
	_, err = Put.Call(t.Context(), admin, Note{list[0].Name, "replaced at the limit"})
	c.Must(err)
	_, err = Remove.Call(t.Context(), admin, "other")
	c.WantError(err, api.KindNotFound, "note \"other\" not found (run `piccolo note ls` to list the notes)")
}

// TestDocumentedExampleMatchesCompiledCode keeps the example in the manual equal to the one that is compiled and run.
func TestDocumentedExampleMatchesCompiledCode(t *testing.T) {
	source, err := os.ReadFile("example_test.go")
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../../docs/dev/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	if _, code, _ := strings.Cut(string(source), "\n)\n\n"); !strings.Contains(string(page), "```go\n"+code+"```") {
		t.Error("docs/dev/architecture.md does not contain the code of example_test.go")
	}
	out, err := Commands()[1].Action.Run(t.Context(), featuretest.Start(t, Serve).As(auth.RoleViewer), &op.None{})
	if err != nil || out.Text != "No notes found." {
		t.Errorf("note ls: %+v, %v", out, err)
	}
}
