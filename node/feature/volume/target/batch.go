package target

import (
	"bufio"
	"net"
	"sync"
)

// maxBatch is the size at which writes wait for the batch before theirs, and readAhead that of the buffer for reads.
const maxBatch, readAhead = 128 << 10, 128 << 10

// batchedConn joins small reads and writes. The SSH and SFTP libraries send each 32 KiB in three writes, and read it in
// as many pieces, which costs both machines more than the encryption does.
//
// A write returns before it is sent, and a later one reports its error. Close discards what has not been sent.
type batchedConn struct {
	net.Conn
	in *bufio.Reader

	mu sync.Mutex
	// taken is signaled when pending has been emptied, or err has been set.
	taken sync.Cond
	// pending collects the writes while the batch before it is sent. spare is the buffer of that batch.
	pending, spare []byte
	sending        bool
	err            error
}

func newBatchedConn(conn net.Conn) *batchedConn {
	c := &batchedConn{Conn: conn, in: bufio.NewReaderSize(conn, readAhead)}
	c.taken.L = &c.mu
	return c
}

func (c *batchedConn) Read(b []byte) (int, error) { return c.in.Read(b) }

func (c *batchedConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.pending) >= maxBatch && c.err == nil {
		c.taken.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}
	c.pending = append(c.pending, b...)
	if !c.sending {
		c.sending = true
		go c.send()
	}
	return len(b), nil
}

// send writes batches until none is pending or one fails.
func (c *batchedConn) send() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.pending) > 0 && c.err == nil {
		batch := c.pending
		c.pending = c.spare[:0]
		c.spare = batch
		c.taken.Broadcast()

		c.mu.Unlock()
		_, err := c.Conn.Write(batch)
		c.mu.Lock()
		c.err = err
	}
	c.sending = false
	c.taken.Broadcast()
}
