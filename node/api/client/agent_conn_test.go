package client

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestConnectionFailsOnlyAfterAnUnansweredPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, master := net.Pipe()
		defer node.Close()
		conn := &timedConn{Conn: node, began: time.Now()}
		const answers = 3
		for i := range time.Duration(answers) {
			time.AfterFunc((i+1)*keepaliveTime, func() { _, _ = master.Write([]byte{0}) })
		}

		received, err := io.ReadAll(conn)

		if len(received) != answers || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("got %d answers and %v, want %d and a timeout", len(received), err, answers)
		}
		if got, want := time.Since(conn.began), (answers+1)*keepaliveTime+keepaliveTimeout; got != want {
			t.Errorf("the connection failed after %s, want %s", got, want)
		}
	})
}
