package deploy

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/tree"
)

func TestInterruptedDeliveryIsUploadedAgainInFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := compose.Writable{
			Source: "./data",
			Name:   "data",
			Files:  tree.Tree{"note": {}},
			Secret: compose.File{Content: []byte("archive")},
		}
		var uploads []string
		receive := func(r FilesRequest) error {
			body, err := io.ReadAll(r.From)
			uploads = append(uploads, string(body))
			if len(uploads)%2 == 1 {
				return api.Interruptedf("lost connection to the node")
			}
			return err
		}
		d := Deliveries{
			Compare: func(_ context.Context, r FilesRequest) (FilesComparison, error) {
				return FilesComparison{Prepare: true, Changed: w.Files}, receive(r)
			},
			Prepare: func(_ context.Context, r FilesRequest) (op.None, error) { return op.None{}, receive(r) },
		}

		read := &compose.Result{App: workload.App{Name: "shop"}, Writable: []compose.Writable{w}}
		if err := d.Plan(t.Context(), read); err != nil {
			t.Fatalf("Plan: %v", err)
		}
		if err := d.Send(t.Context()); err != nil {
			t.Fatalf("Send: %v", err)
		}

		encoded, _ := io.ReadAll(listOf(w))
		list := string(encoded)
		if want := []string{list, list, list + "archive", list + "archive"}; !slices.Equal(uploads, want) {
			t.Errorf("uploads = %q, want %q", uploads, want)
		}
	})
}
