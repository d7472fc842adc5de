package podman

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestOutdatedNamesAreReplacedInPlace(t *testing.T) {
	const others = "10.210.8.34\tweb\n192.168.1.5\tnas # 10.210.0.9\n127.0.0.1\tlocalhost\n"
	const before = "10.210.0.2\tdb.shop\n10.210.0.2\tdb\n10.210.0.20\tcache\n" + others
	for name, c := range map[string]struct {
		entries []string
		want    string
	}{
		"unchanged":   {[]string{"db.shop:10.210.0.2", "db:10.210.0.2", "cache:10.210.0.20"}, before},
		"a name more": {[]string{"db.shop:10.210.0.2", "db:10.210.0.2", "cache:10.210.0.20", "new:10.210.0.3"}, before},
		"renamed": {
			[]string{"database:10.210.0.3", "db:10.210.0.3", "cache:10.210.0.20"},
			"10.210.0.3 database\n10.210.0.3 db\n10.210.0.20 cache\n" + others,
		},
		"an alias with shell syntax": {[]string{"${a}'; echo b:10.210.0.3"}, others},
		"all removed":                {nil, others},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "it's hosts")
			mounted := path + " in the container"
			if err := os.WriteFile(path, []byte(before), 0o644); err != nil {
				t.Fatal(err)
			}
			if err := os.Link(path, mounted); err != nil {
				t.Fatal(err)
			}
			n := Names{Range: netip.MustParsePrefix("10.210.0.0/21"), Entries: c.entries}
			if addresses, outdated := n.compare(before); outdated {
				if out, err := exec.Command("sh", "-ec", n.script(path, addresses)).CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
			}
			got, err := readHosts(mounted)
			if err != nil || got != c.want {
				t.Errorf("the file is %q (%v), want %q", got, err, c.want)
			}
			if _, outdated := n.compare(got); outdated {
				t.Error("the file is still outdated")
			}
		})
	}
}
