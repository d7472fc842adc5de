package disk

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/transfer"
)

func TestOnlyAWholeOldCopyIsOfferedAsTheVolume(t *testing.T) {
	const (
		removed = "/data.piccolo-old-000001-removed"
		whole   = "/data.piccolo-old-20260517T140000.000Z"
		part    = "/data.piccolo-old-20260518T140000.000Z-part"
	)
	err := errOnlyOldCopies("attic", "shop/data", transfer.Usage{Path: "/data", Kept: []string{removed, whole, part}})
	if !strings.HasSuffix(err.Message, whole) || !strings.Contains(err.Hint, "rename it to /data") {
		t.Errorf("got %v, want the advice to rename %s", err, whole)
	}
	err = errOnlyOldCopies("attic", "shop/data", transfer.Usage{Path: "/data", Kept: []string{removed, part}})
	if strings.Contains(err.Hint, "rename") {
		t.Errorf("got %v, want no advice to rename a partial copy", err)
	}
}
