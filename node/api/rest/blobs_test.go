package rest_test

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
)

func TestSubServesOnlyBlobsToNodes(t *testing.T) {
	t.Parallel()
	c := start(t)
	removed := false
	h, err := rest.NewBlobsHandler(rest.BlobsOptions{
		Upload: c.Service.Blobs.Upload, Open: c.Service.Blobs.OpenBlob, Member: func(string) bool { return !removed },
	})
	if err != nil {
		t.Fatal(err)
	}
	s, _, _ := c.Serve(func(o *rest.Options) { o.Handler, o.Socket = h, "" })
	node, anonymous := tlsCaller(t, c, s, c.board, true), tlsCaller(t, c, s, nil, true)
	const content = "hello"
	path := "/api/v1/blobs/" + c.putBlob(content)
	if u := decode[api.BlobUpload](t, node.ask("GET", path+"/upload", "")); !u.Complete || u.Offset != int64(len(content)) {
		t.Errorf("upload = %+v, want it complete at offset %d", u, len(content))
	}
	res := node.ask("GET", path, "", func(r *http.Request) { r.Header.Set("Range", "bytes=2-") })
	if b, err := io.ReadAll(res.Body); err != nil || res.StatusCode != 206 || string(b) != content[2:] {
		t.Errorf("from an offset on: %s %q %v", res.Status, b, err)
	}
	isProblem(t, node.ask("GET", "/api/v1/blobs/sha256:x", ""), 400, api.KindInvalid, "digest")
	isProblem(t, anonymous.ask("GET", path, ""), 401, api.KindUnauthenticated, "")
	isProblem(t, anonymous.admin().ask("GET", path, ""), 401, api.KindUnauthenticated, "")
	for _, other := range []string{"/api/v1/nodes", "/api/v1/status", "/metrics", "/healthz"} {
		if res := node.ask("GET", other, ""); res.StatusCode != 404 {
			t.Errorf("GET %s = %s, want 404", other, res.Status)
		}
	}
	if res := node.ask("PATCH", path+"?offset=0&size=1", "x"); res.StatusCode != 405 {
		t.Errorf("writing: %s", res.Status)
	}
	removed = true
	isProblem(t, node.ask("GET", path, ""), 403, api.KindDenied, "is not a known member")
	if _, err := rest.NewBlobsHandler(rest.BlobsOptions{}); err == nil {
		t.Error("a handler of nothing was made")
	}
}

// TestImageOfAnOperator is marked, also if he is the parent cluster's.
func TestImageOfAnOperator(t *testing.T) {
	t.Parallel()
	c, operator := start(t), &auth.Rights{Role: auth.RoleOperator}
	digest := c.putImage()
	for p, want := range map[*auth.Principal]bool{
		{Kind: auth.KindUser, ID: "ben", Rights: operator}:   true,
		{Kind: auth.KindParent, ID: "ben", Rights: operator}: true,
		{Kind: auth.KindParent, ID: "anna"}:                  false,
		{Kind: auth.KindAdmin, ID: "anna"}:                   false,
	} {
		i, err := api.PutImage.Run(t.Context(), c.Service.Router, *p, api.ImageRequest{Ref: fmt.Sprintf("%s:%s", p.ID, p.Kind), Digest: digest})
		if err != nil || i.ByOperator != want {
			t.Errorf("pushed by %s: marked %t, %v", p, i.ByOperator, err)
		}
	}
}
