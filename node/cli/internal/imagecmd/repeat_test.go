package imagecmd

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestOnlyATrustedCopyOfTheSameImageReplacesAnExport(t *testing.T) {
	blobs := []workload.Blob{{Digest: "sha256:manifest"}, {Digest: "sha256:config"}}
	one, two := []string{"linux/arm64"}, []string{"linux/arm64", "linux/amd64"}
	for name, x := range map[string]struct {
		stored workload.Image
		id     string
		want   bool
	}{
		"the same image":    {workload.Image{Blobs: blobs, Platforms: one}, "sha256:config", true},
		"another image":     {workload.Image{Blobs: blobs, Platforms: one}, "sha256:other", false},
		"no ID":             {workload.Image{Blobs: blobs, Platforms: one}, "", false},
		"several platforms": {workload.Image{Blobs: blobs, Platforms: two}, "sha256:config", false},
		"an operator's":     {workload.Image{Blobs: blobs, Platforms: one, ByOperator: true}, "sha256:config", false},
	} {
		if got := isPushOf(x.stored, x.id); got != x.want {
			t.Errorf("%s: got %t, want %t", name, got, x.want)
		}
	}
}
