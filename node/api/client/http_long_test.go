package client_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

func TestLongOperationsRelayDataAndLateErrors(t *testing.T) {
	t.Parallel()
	type upload struct {
		From io.Reader `upload:"binary"`
	}
	type download struct {
		Fail bool      `query:"fail"`
		To   io.Writer `download:"binary"`
	}
	put := op.Op[upload, int64]{ID: "put", Route: "POST /api/v1/put", Needs: auth.AppsWrite, Flags: op.Long, Audit: op.Unaudited[upload]}
	get := op.Op[download, op.None]{ID: "get", Route: "POST /api/v1/get", Needs: auth.AppsWrite, Flags: op.Long, Audit: op.Unaudited[download]}
	cluster, read := start(t), make(chan error, 2)
	op.Handle(cluster.Service.Router, put, func(ctx context.Context, _ auth.Principal, r upload) (int64, error) {
		n, err := io.Copy(op.Counting(ctx, "reading", 0, io.Discard), r.From)
		read <- err
		return n, err
	})
	op.HandleAction(cluster.Service.Router, get, func(_ context.Context, _ auth.Principal, r download) error {
		if _, err := io.WriteString(r.To, "data"); err != nil || !r.Fail {
			return err
		}
		return api.Conflictf("failed late")
	})
	_, socket, _ := cluster.Serve()
	c, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	step := ""
	ctx := op.WithProgress(t.Context(), func(p op.Progress) { step = p.Text })
	if n, err := put.Call(ctx, c, upload{bytes.NewReader(make([]byte, 3<<20))}); n != 3<<20 || step != "reading" || errors.Join(err, <-read) != nil {
		t.Errorf("upload: %d bytes, step %q, error %v", n, step, err)
	}
	failing, w := io.Pipe() // fails once the handler has started
	ctx = op.WithProgress(t.Context(), func(op.Progress) { _ = w.Close() })
	_, err = put.Call(ctx, c, upload{io.MultiReader(strings.NewReader("begin"), failing, iotest.ErrReader(errors.New("bad disk")))})
	if handler := <-read; err == nil || handler == nil {
		t.Errorf("failed upload: the client got %v, and the handler %v", err, handler)
	}

	var got strings.Builder
	if _, err := get.Call(t.Context(), c, download{To: &got}); err != nil || got.String() != "data" {
		t.Errorf("download: %q, error %v", got.String(), err)
	}
	if _, err := get.Call(t.Context(), c, download{true, &got}); err == nil || api.Classify(err).Kind != api.KindConflict {
		t.Errorf("failed download: error %v", err)
	}
	if _, err := c.Do(t.Context(), "POST", "/api/v1/get?fail=1", nil, new([]byte)); err == nil {
		t.Error("a failed download looks complete to a client without trailers")
	}
}

func TestInterruptedOperationIsRepeated(t *testing.T) {
	t.Parallel()
	cluster := start(t)
	var calls atomic.Int32
	work := op.Op[string, op.None]{
		ID: "work", Route: "POST /api/v1/work/{how}", Needs: auth.AppsWrite, Flags: op.Long, Audit: op.Unaudited[string],
		Repeatable: func(how string) bool { return how != "once" },
	}
	op.HandleAction(cluster.Service.Router, work, func(ctx context.Context, _ auth.Principal, how string) error {
		switch {
		case calls.Add(1) > 1:
			return nil
		case how == "failed":
			return api.Unavailablef("the target is down")
		case how == "late":
			op.Report(ctx, op.Progress{Text: "working"})
		}
		return api.LostStream("work", io.ErrUnexpectedEOF)
	})
	_, socket, _ := cluster.Serve()
	c, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for how, repeated := range map[string]bool{"early": true, "late": true, "once": false, "failed": false} {
		calls.Store(0)
		if _, err := work.Call(t.Context(), c, how); (err == nil) != repeated || (calls.Load() == 2) != repeated {
			t.Errorf("%s: %d calls, error %v", how, calls.Load(), err)
		}
	}
}

func TestDownloadIsRepeatedOnlyBeforeItsFirstByte(t *testing.T) {
	t.Parallel()
	type download struct {
		To io.Writer `download:"binary"`
	}
	get := op.Op[download, op.None]{
		ID: "get", Route: "POST /api/v1/get", Needs: auth.AppsWrite, Flags: op.Long, Audit: op.Unaudited[download], Repeatable: op.Always[download],
	}
	cluster := start(t)
	var calls atomic.Int32
	op.HandleAction(cluster.Service.Router, get, func(_ context.Context, _ auth.Principal, r download) error {
		if calls.Add(1) > 1 {
			_, _ = io.WriteString(r.To, "part") // checked below
		}
		return api.LostStream("get", io.ErrUnexpectedEOF)
	})
	_, socket, _ := cluster.Serve()
	c, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var got strings.Builder
	if _, err := get.Call(t.Context(), c, download{&got}); err == nil || got.String() != "part" || calls.Load() != 2 {
		t.Errorf("got %q after %d calls, error %v", got.String(), calls.Load(), err)
	}
}
