package workload_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestImageNameIsTheOneInTheComposeFile(t *testing.T) {
	digest := "@sha256:" + strings.Repeat("a", 64)
	for _, want := range []string{"postgres:17", "10.0.0.5:5000/team/app:1-alpine", "app:main-0123456789ab"} {
		for _, image := range []string{want, want + digest, workload.LocalImage(want + digest)} {
			if got := workload.ImageName(image); got != want {
				t.Errorf("ImageName(%q) = %q, want %q", image, got, want)
			}
		}
	}
	if got, want := workload.ImageName(workload.LocalImage("app"+digest)), "app@aaaaaaaaaaaa"; got != want {
		t.Errorf("name of an image without a tag = %q, want %q", got, want)
	}
}
