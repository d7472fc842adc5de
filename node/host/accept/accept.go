package accept

import (
	"errors"
	"net"
	"time"
)

// pause is the delay after a failed accept, such as when file descriptors run out.
const pause = 100 * time.Millisecond

// Loop passes each new connection to handle, which must not block. It returns only when l is closed.
func Loop(l net.Listener, handle func(net.Conn)) {
	for {
		switch c, err := l.Accept(); {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			time.Sleep(pause)
		default:
			handle(c)
		}
	}
}
