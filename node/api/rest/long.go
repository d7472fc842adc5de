package rest

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

// progressInterval is the minimum interval between the progress lines of one step.
const progressInterval = 250 * time.Millisecond

// serveLong serves an operation with the Long flag. The response is the operation's download, or else api.LongLines if
// the client accepts them, or else plain JSON. An error before the first byte gets a normal error response.
func (h *Handler) serveLong(c call, s *op.Spec) error {
	in := reflect.New(s.In)
	if err := c.bind(s, in.Interface()); err != nil {
		return err
	}
	w := &longWriter{w: c.w, rc: http.NewResponseController(c.w)}
	_ = w.rc.SetReadDeadline(time.Time{})
	_ = w.rc.SetWriteDeadline(time.Time{})
	if strings.Contains(c.Header.Get("Accept"), linesType) {
		w.media = linesType
	}
	var upload reflect.Value
	for _, p := range s.Params() {
		switch p.In {
		case op.InUpload:
			_ = w.rc.EnableFullDuplex() // HTTP/2 always is
			skipBody(c.w, c.Request)
			upload = p.Of(in.Elem())
			upload.Set(reflect.ValueOf(&pacedReader{r: c.Body, rc: w.rc, timeout: api.LongStall}))
		case op.InDownload:
			w.media = binaryType
			p.Of(in.Elem()).Set(reflect.ValueOf(w))
		}
	}
	if upload.IsValid() && w.media == binaryType { // a tunnel may be idle
		upload.Set(reflect.ValueOf(c.Body))
	}
	ctx, cancel := context.WithCancelCause(c.Context())
	var checking sync.WaitGroup
	checking.Go(func() { h.whileAllowed(ctx, c, func(auth.Principal) error { return nil }, w.keepalive, cancel) })
	out, err := h.opts.Service.Router.Run(op.WithProgress(ctx, w.progress), s.ID, c.principal, in.Elem().Interface())
	if cause := context.Cause(ctx); cause != nil && err != nil {
		e := *api.Classify(cause)
		if errors.Is(cause, op.ErrInterrupted) {
			if e.NotStarted = api.Classify(err).NotStarted; !e.NotStarted && c.Method != http.MethodGet {
				e.OutcomeUnknown()
			}
		}
		err = &e
	}
	cancel(nil)
	checking.Wait()
	return w.finish(c, out, err)
}

const binaryType = "application/octet-stream"

// longWriter writes the response of a Long operation. It is safe for concurrent use.
type longWriter struct {
	w  http.ResponseWriter
	rc *http.ResponseController
	// media is empty if nothing is sent before the result.
	media string

	mu    sync.Mutex
	began bool
	step  string
	shown time.Time
}

func (w *longWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.write(b)
}

func (w *longWriter) write(b []byte) (int, error) {
	if !w.began {
		w.began = true
		w.w.Header().Set("Content-Type", w.media)
		w.w.Header().Set("X-Accel-Buffering", "no") // disable proxy buffering
	}
	_ = w.rc.SetWriteDeadline(time.Now().Add(api.LongStall))
	defer func() { _ = w.rc.SetWriteDeadline(time.Time{}) }() // with HTTP/2, it would also end an idle stream
	n, err := w.w.Write(b)
	if err != nil {
		return n, err
	}
	return n, w.rc.Flush()
}

func (w *longWriter) line(l api.LongLine) {
	b, _ := json.Marshal(l)         // cannot fail
	_, _ = w.write(append(b, '\n')) // a failed write cancels the request
}

func (w *longWriter) keepalive() {
	if !w.mu.TryLock() {
		return
	}
	defer w.mu.Unlock()
	switch w.media {
	case linesType:
		w.line(api.LongLine{})
	case binaryType:
		_, _ = w.write(nil) // sends the headers
	}
}

func (w *longWriter) progress(p op.Progress) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.media == linesType && (p.Text != w.step || time.Since(w.shown) >= progressInterval) {
		w.step = p.Text
		w.shown = time.Now()
		w.line(api.LongLine{Progress: &p})
	}
}

func (w *longWriter) finish(c call, out any, err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	media := w.media
	defer func() { w.media = "" }() // ignore later progress
	switch {
	case err != nil && !w.began:
		return err
	case err != nil:
		problem := api.ProblemOf(api.Classify(err), 0, c.URL.Path)
		if media == linesType {
			w.line(api.LongLine{Problem: &problem})
			return nil
		}
		if c.Header.Get("Te") != "trailers" { // the client must not take the download for complete
			panic(http.ErrAbortHandler)
		}
		text, _ := json.Marshal(problem) // cannot fail
		c.w.Header().Set(http.TrailerPrefix+api.ProblemTrailer, string(text))
	case media == linesType:
		result, err := api.JSON(out)
		if err != nil {
			return err
		}
		w.line(api.LongLine{Result: result})
	case media == "" && out == nil:
		return noContent(c, nil)
	case media == "":
		return c.json(http.StatusOK, out)
	}
	return nil
}
