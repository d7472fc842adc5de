package scratch

import (
	"bytes"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/host/disk"
)

func TestListFindsItsRecordsWithOrWithoutADisk(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	all := make([]Record, 3*runLength+5)
	const keySize, repeated = 12, 3 * blockLength
	for i := range all {
		_, _ = random.Read(all[i][:])
		if i < repeated {
			copy(all[i][:keySize], all[0][:])
		}
	}
	sorted := slices.SortedFunc(slices.Values(all), func(a, b Record) int { return compare(&a, &b) })
	roomy := t.TempDir()
	for _, dir := range []string{roomy, "", "/nowhere"} {
		l := NewList(dir)
		defer l.Close()
		for _, r := range all {
			l.Add(r)
		}
		var got []Record
		if err := l.Sort(); err != nil {
			t.Fatal(err)
		}
		if err := l.Each(func(r Record) error { got = append(got, r); return nil }); err != nil || !slices.Equal(got, sorted) {
			t.Fatalf("in %q, the list has %d records in another order, %v", dir, len(got), err)
		}
		for i := 0; i < len(all); i += 97 {
			want := 1
			if i < repeated {
				want = repeated
			}
			found, first, err := l.Find(all[i][:keySize])
			if err != nil || !slices.Equal(found, sorted[first:first+want]) || !slices.Contains(found, all[i]) {
				t.Fatalf("in %q, record %d has %d matches at %d, %v; want %d", dir, i, len(found), first, err, want)
			}
		}
		for _, absent := range []byte{0, 0x80, 0xff} {
			if found, _, err := l.Find(bytes.Repeat([]byte{absent}, keySize)); found != nil || err != nil {
				t.Errorf("in %q, an absent key has %d matches, %v", dir, len(found), err)
			}
		}
		if free, _, _ := disk.Space(dir); free > 2*reserve && cap(l.records.tail) > 2*tailSize {
			t.Errorf("the list keeps %d bytes in memory", cap(l.records.tail))
		}
	}
	if files, _ := os.ReadDir(roomy); len(files) > 0 {
		t.Errorf("the directory has %v", files)
	}
}
