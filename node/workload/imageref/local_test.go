package imageref_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/imageref"
)

func TestDisplayNameIsTheOneInTheComposeFile(t *testing.T) {
	digest := "@sha256:" + strings.Repeat("a", 64)
	for _, want := range []string{"postgres:17", "10.0.0.5:5000/team/app:1-alpine", "app:main-0123456789ab"} {
		for _, image := range []string{want, want + digest, imageref.Local(want + digest)} {
			if got := imageref.DisplayName(image); got != want {
				t.Errorf("DisplayName(%q) = %q, want %q", image, got, want)
			}
		}
	}
	if got, want := imageref.DisplayName(imageref.Local("app"+digest)), "app@aaaaaaaaaaaa"; got != want {
		t.Errorf("name of an image without a tag = %q, want %q", got, want)
	}
}
