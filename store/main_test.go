package store_test

import (
	"context"
	"os"
	"testing"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// TestMain runs the tests or, in a child process, the function that PICCOLO_TEST_CHILD names. Tests that kill etcd
// use a child, because it leaves goroutines and locks behind.
func TestMain(m *testing.M) {
	if name := os.Getenv(childEnv); name != "" {
		os.Exit(runChild(name))
	}
	storetest.Main(m)
}

// fruit is the value of most tests.
type fruit struct {
	Name  string `json:"name"`
	Count int    `json:"count"`
}

func fruits(m *store.Member) *store.Collection[fruit] {
	return store.NewCollection[fruit](m, "fruits", "fruit")
}

var eventually = storetest.Eventually

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		check(t, err)
		return v
	}
}

func bg() context.Context { return context.Background() }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
