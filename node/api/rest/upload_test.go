package rest_test

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/rest"
)

// TestUploadIsBounded covers uploads with and without a declared length.
func TestUploadIsBounded(t *testing.T) {
	t.Parallel()
	c := start(t)
	h := c.Handler(func(o *rest.HandlerOptions) { o.Uploads = deploy.NewReader(nil, filepath.Join(t.TempDir(), "upload")) })
	body := "--b\r\nContent-Disposition: form-data; name=\"film\"\r\n\r\n" + strings.Repeat("x", api.MaxUpload) + "\r\n--b--\r\n"
	for _, length := range []int64{int64(len(body)), -1} {
		res := ask(t, c, h, "POST", "/api/v1/console/deploy", body, header("Content-Type", "multipart/form-data; boundary=b"), func(r *http.Request) { r.ContentLength = length })
		isProblem(t, res, 413, api.KindTooLarge, "larger than 4 MiB")
	}
}
