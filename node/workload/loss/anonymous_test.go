package loss_test

import (
	"strings"
	"testing"
)

// reportAnonymous gives all instances on pi2 anonymous volumes at /a and /b.
func (c *cluster) reportAnonymous(unwritten ...string) {
	statuses := c.board("pi2").Statuses
	for instance, status := range statuses {
		status.Anonymous = []string{"/a", "/b"}
		status.Unwritten = unwritten
		statuses[instance] = status
	}
}

func TestWrittenAnonymousVolumeIsLostUntilItIsDisposable(t *testing.T) {
	c := newCluster(t, 3, 3)
	c.deploy("shop", web(), "pi2")
	c.reportAnonymous("/a", "/b")
	if got := brief(c.lose("pi2")); !strings.HasPrefix(got, "shop/web moves") || strings.Contains(got, ";") {
		t.Errorf("without writes: got %q, want only a move", got)
	}

	c.reportAnonymous()
	c.want("pi2", "shop/web down no_copy; shop/web:/a lost no_copy; shop/web:/b lost no_copy")
	want := "shop/web cannot fail over; no copy and no backup: shop/web:/a, shop/web:/b"
	if got := c.Nodes().Summary; got != want {
		t.Errorf("got the summary %q, want %q", got, want)
	}

	c.deploy("shop", web(c.lose("pi2").Services[0].Remedy.Compose), "pi2")
	c.reportAnonymous()
	got := brief(c.lose("pi2"))
	if !strings.HasPrefix(got, "shop/web moves") || !strings.HasSuffix(got, "; shop/web:/a empty; shop/web:/b empty") {
		t.Errorf("after the remedy: got %q, want a move and two empty volumes", got)
	}
}
