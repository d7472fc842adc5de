package target

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
)

func TestBatchedWritesAreJoinedBoundedAndReportFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c := newBatchedConn(near)
		write := func(b []byte) {
			_, err := c.Write(b)
			must(t, err)
			synctest.Wait()
		}
		write([]byte("first"))
		write([]byte("second"))
		write([]byte("third"))
		buffer := make([]byte, 100)
		for _, want := range []string{"first", "secondthird"} {
			if n, err := far.Read(buffer); string(buffer[:n]) != want {
				t.Errorf("got %q (%v), want %q", buffer[:n], err, want)
			}
		}

		full := bytes.Repeat([]byte{1}, maxBatch)
		write(full) // is being sent
		write(full) // is pending
		result := make(chan error, 1)
		go func() {
			_, err := c.Write(full)
			result <- err
		}()
		synctest.Wait()
		if len(result) > 0 {
			t.Error("a write did not wait for the full batch before it")
		}
		must(t, far.Close())
		if err := <-result; !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("got %v, want the error of the connection", err)
		}
	})
}
