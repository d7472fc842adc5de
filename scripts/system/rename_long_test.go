//go:build lab && long

package system

import (
	"context"
	"sync"
	"testing"

	"piccolo.io/piccolo/scripts/lab/postgres"
)

// TestRenamedDatabase commits through a rename and its rollback, on a plain and on a protected volume.
func TestRenamedDatabase(t *testing.T) {
	for name, volume := range map[string]string{"plain": "{}", "protected": "{x-piccolo: {copies: 0, size: 512MiB}}"} {
		t.Run(name, func(t *testing.T) { testRenamedDatabase(t, volume) })
	}
}

func testRenamedDatabase(t *testing.T, volume string) {
	a := startHistoryLab(t, 1)
	db := postgres.Database{Lab: a.hosts, App: "shop"}
	a.must(db.Deploy(t.Context(), "", volume))
	client := &postgres.Client{Database: db}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { client.Run(ctx) })
	t.Cleanup(running.Wait)
	commits := func() {
		t.Helper()
		_, err := client.Await(ctx, historyTime)
		a.must(err)
	}

	commits()
	renamed := db
	renamed.Service = "database"
	a.must(renamed.Apply(ctx, "", volume))
	commits()
	a.do(ok(), "app rollback shop")
	commits()
	cancel()
	running.Wait()

	lost, err := db.Lost(t.Context(), client.Commits())
	a.must(err)
	if len(lost) > 0 {
		t.Errorf("%d of %d commits are lost", len(lost), len(client.Commits()))
	}
	// On the host's network, a second server would exit before it harms the files, so check the order too.
	a.do(ok(`(?s)-db-1-\w+ was removed.*-database-1-\w+ is Running.*-database-1-\w+ was removed.*-db-1-\w+ is Running`), "events")
	a.must(db.Check(t.Context()))
}
