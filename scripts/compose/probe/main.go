package main

import (
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/net/dns/dnsmessage"
)

func main() {
	last := os.Args[len(os.Args)-1]
	for _, mode := range slices.Backward(os.Args) {
		switch mode {
		case "serve":
			serve()
		case "ask":
			c := must(net.Dial("unix", socket()))
			fmt.Fprintln(c, last)
			must(io.Copy(os.Stdout, c))
		case "once":
			observe(os.Stdout)
			os.Exit(7)
		case "job":
			f := must(os.OpenFile("/m/job/runs", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644))
			must(f.WriteString("x"))
		case "database":
			database()
		case "client":
			client(last)
		case "dns":
			answer(must(net.ListenPacket("udp", last)))
		default:
			continue
		}
		return
	}
	log.Fatal("no mode in ", os.Args)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// socket is abstract, so that it needs no writable directory.
func socket() string { return "@probe-" + os.Getenv("PORT") }

func serve() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGHUP)
	// The first process of a container leaves its ID there, unless the root is read-only.
	const mark = "/layer/first"
	id := rand.Text()
	if _, err := os.Stat(mark); err != nil {
		_ = os.WriteFile(mark, []byte(id), 0o644)
	}
	_, err := os.Stat("/m/job/runs")
	start := fmt.Sprintf("process=%s\nlayer=%s\nafter-job=%t\n", id, read(mark), err == nil)
	if os.Getenv("SHARED_NETWORK") == "" {
		l, err := net.Listen("tcp", ":80")
		start += fmt.Sprintf("port-80=%t\n", err == nil)
		if err == nil {
			defer l.Close()
		}
	}
	go respond(must(net.Listen("unix", socket())), start)
	go respond(must(net.Listen("tcp", ":"+os.Getenv("PORT"))), start)
	for s := range signals {
		fmt.Println("received", s)
		if os.Getenv("IGNORE_SIGNALS") == "" {
			os.Exit(int(s.(syscall.Signal)))
		}
	}
}

func respond(l net.Listener, start string) {
	for {
		c := must(l.Accept())
		go func() {
			defer c.Close()
			var request string
			_, _ = fmt.Fscanln(c, &request) // a peer only connects
			switch request {
			case "facts":
				fmt.Fprint(c, start)
				observe(c)
			case "write":
				dirs, _ := filepath.Glob("/m/*")
				for _, dir := range append(dirs, "/var/lib/app") {
					// Elsewhere, the file would only repeat whether the container was replaced.
					if !strings.Contains(dir, "tmpfs") && strings.Contains(read("/proc/self/mounts"), " "+dir+" ") {
						_ = os.WriteFile(dir+"/written", []byte("by the service"), 0o640) // the facts show where it worked
					}
				}
			case "crash":
				os.Exit(3)
			}
			namespace, _ := os.Readlink("/proc/self/ns/net") // tells the caller where the local socket is
			fmt.Fprintln(c, "end="+namespace)
		}()
	}
}

func answer(c net.PacketConn) {
	for buffer := make([]byte, 4096); ; {
		var m dnsmessage.Message
		n, from, err := c.ReadFrom(buffer)
		must(n, err)
		if m.Unpack(buffer[:n]) != nil || len(m.Questions) != 1 {
			continue
		}
		q := m.Questions[0]
		m.Response, m.RecursionAvailable, m.Additionals = true, true, nil
		if name := q.Name.String(); name != "outside.test." && name != "nas.lan.test." {
			m.RCode = dnsmessage.RCodeNameError
		} else if q.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: [4]byte{192, 0, 2, 1}}}}
		}
		_, _ = c.WriteTo(must(m.Pack()), from) // the client retries
	}
}
