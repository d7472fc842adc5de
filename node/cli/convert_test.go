package cli

import "testing"

func TestConvertAcceptsOnlyManifests(t *testing.T) {
	for _, c := range []struct {
		input    string
		code     int
		out, err string
	}{
		{"../../testdata/kubernetes", 0, "name: store\n", "piccolo secret create store.login.PASSWORD -"},
		{"../../testdata/iot", 2, "", "helm template"},
		{"/dev/zero", 2, "", "larger than 16 MiB"},
	} {
		b := newBench(t)
		b.want(c.code, b.do(t.Context(), "convert", "-p", "store", c.input), c.out, c.err)
	}
}
