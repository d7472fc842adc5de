package disk

import (
	"testing"

	"piccolo.io/piccolo/node/feature/volume/transfer"
)

func TestDiskMustHoldBothBlocksAndFiles(t *testing.T) {
	const mib = 1 << 20
	space := func(size, files int64) transfer.Space { return transfer.Space{Bytes: size * mib, Files: files} }
	for name, c := range map[string]struct {
		data, free  transfer.Space
		have, quota int64
		fits        bool
	}{
		"a few large files":          {data: space(90, 10), quota: 128, fits: true},
		"too many blocks":            {data: space(100, 10), quota: 128},
		"too many files":             {data: space(40, 10_000), quota: 128},
		"many files without a quota": {data: space(400, 100_000), fits: true},
		"a used disk has room":       {data: space(10, 100), have: 128, quota: 128, free: space(20, 200), fits: true},
		"a used disk lacks blocks":   {data: space(30, 100), have: 128, quota: 128, free: space(20, 200)},
		"a used disk lacks inodes":   {data: space(10, 300), have: 128, quota: 128, free: space(20, 200)},
		"a full disk grows":          {data: space(40, 10_000), have: 1024, fits: true},
	} {
		size := Settings{Quota: c.quota * mib}.size(c.have*mib, diskShare(c.data))
		need := sizeToHold(c.data, c.have*mib, c.free)
		if got := need <= size; got != c.fits {
			t.Errorf("%s: fits = %t (%d of %d bytes), want %t", name, got, need, size, c.fits)
		}
	}
}
