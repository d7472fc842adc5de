package cli

import "testing"

// The fake server lacks the route for the mounts of an app of child clusters, as release 1.0 does.
func TestOlderParentGetsOnlySmallReadOnlyFiles(t *testing.T) {
	b := newBench(t)
	b.serve()
	b.write("conf/nginx.conf", "events {}\n")
	deploy := func(mount string) []string {
		file := b.write("compose.yaml", "name: shop\nservices: {web: {image: 'nginx:1', volumes: ['"+mount+"']}}\n")
		return []string{"deploy", "--clusters", "all", file}
	}
	b.want(0, b.do(t.Context(), deploy("./conf/nginx.conf:/nginx.conf:ro")...), "", "")
	for _, mount := range []string{"./conf:/conf:ro", "./data:/data"} {
		b.want(4, b.do(t.Context(), deploy(mount)...), "", "piccolo upgrade RELEASE")
	}
}
