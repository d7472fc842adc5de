package workload

import (
	"testing"

	"piccolo.io/piccolo/node/workload/imageref"
)

func TestImageReferencesAreValidatedAndNormalized(t *testing.T) {
	t.Parallel()
	const d = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	for text, want := range map[string]string{
		"app": "app:latest|docker.io", "app:1": "app:1|docker.io", "localhost/app:1": "app:1|docker.io", "docker.io/library/app:1": "app:1|docker.io",
		"docker.io/grafana/grafana:10": "grafana/grafana:10|docker.io", "grafana/grafana": "grafana/grafana:latest|docker.io",
		"ghcr.io/x/y:v1.2": "ghcr.io/x/y:v1.2|ghcr.io", "10.0.0.5:5000/app": "10.0.0.5:5000/app:latest|10.0.0.5:5000", "my_app:1": "my_app:1|docker.io",
		"app@" + d: "app|docker.io", "app:1@" + d: "app:1|docker.io", "localhost:5000/app:1": "localhost:5000/app:1|localhost:5000",
		"": "", "app:": "", ":1": "", "app@sha256:1": "", "a b": "", "app:1@": "", "-app": "", "x/../y": "", "app:a/b@c": "",
	} {
		r, err := imageref.Parse(text)
		got := r.Tagged() + "|" + r.Host()
		if (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%q: got %q, %v, want %q (empty means an error)", text, got, err, want)
		}
	}
	for ref, want := range map[string]string{
		"app:1": "app:1", "app:1@" + d: "piccolo.internal/app:1-0123456789ab", "app@" + d: "piccolo.internal/app:0123456789ab",
		"10.0.0.5:5000/App/x:1@" + d: "10.0.0.5:5000/App/x:1@" + d, "10.0.0.5:5000/app:1@" + d: "piccolo.internal/10.0.0.5_5000/app:1-0123456789ab",
	} {
		if got := imageref.Local(ref); got != want {
			t.Errorf("local name of %s = %s, want %s", ref, got, want)
		}
	}
	if imageref.RegistrySecret("10.0.0.5:5000") != "registry-10.0.0.5_5000" || ValidateFileName(imageref.RegistrySecret("10.0.0.5:5000")) != nil {
		t.Errorf("secret name = %q, want the valid name registry-10.0.0.5_5000", imageref.RegistrySecret("10.0.0.5:5000"))
	}
}

func TestPlanNeedsOnlyItsRegistriesSecrets(t *testing.T) {
	t.Parallel()
	p := Plan{Instances: []Instance{{Spec: ContainerSpec{Image: "ghcr.io/x/y:1"}}, {Spec: ContainerSpec{Image: "redis:7"}}}}
	registries := func(r imageref.Ref) []string {
		if r.Host() == "ghcr.io" {
			return []string{"mirror.lan:5000", "ghcr.io"}
		}
		return []string{r.Host()}
	}
	for secret, want := range map[string]bool{"registry-ghcr.io": true, "registry-docker.io": true, "registry-mirror.lan_5000": true, "registry-quay.io": false, "db": false} {
		if p.PullsWith(secret, registries) != want {
			t.Errorf("PullsWith(%s) = %v, want %v", secret, !want, want)
		}
	}
}
