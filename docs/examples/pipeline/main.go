//go:build ignore

// Pipeline sums a partitioned stream of numbers. See README.md.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/nats-io/nats.go"
)

const (
	// batch is the number of events in a message. The broker syncs every message.
	batch           = 100
	checkpointEvery = time.Second
	timeout         = 5 * time.Second
)

// checkpoint is the state of a partition. The offset and the results are saved together, so a worker that resumes from any
// checkpoint counts each event exactly once.
type checkpoint struct {
	// Offset is the last message that was counted.
	Offset    uint64 `json:"offset"`
	Events    int64  `json:"events"`
	Sum       int64  `json:"sum"`
	Malformed int64  `json:"malformed"`
	// Expired counts the messages that the broker deleted before they were read.
	Expired uint64 `json:"expired"`
}

func main() {
	log.SetFlags(0)
	partitions := number("PARTITIONS", os.Getenv("PARTITIONS"))
	switch args := os.Args[1:]; {
	case len(args) == 1 && args[0] == "work":
		p := number("PARTITION", os.Getenv("PARTITION"))
		if p > partitions {
			log.Fatalf("worker %d has no partition: there are only %d", p, partitions)
		}
		work(p)
	case len(args) == 2 && args[0] == "generate":
		generate(partitions, number("SECONDS", args[1]))
	case len(args) == 3 && args[0] == "send":
		js, p := connect(), number("PARTITION", args[1])
		createStream(js, p)
		publish(js, p, rand.Text(), []byte(args[2]))
	case len(args) == 1 && args[0] == "sums":
		sums(partitions)
	default:
		log.Fatal("usage: pipeline work | generate SECONDS | send PARTITION EVENT | sums")
	}
}

func number(what, text string) int {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		log.Fatalf("%s must be a positive number, not %q", what, text)
	}
	return n
}

func retry(what string, try func() error) {
	for err := try(); err != nil; err = try() {
		log.Printf("cannot %s, retrying: %v", what, err)
		time.Sleep(time.Second)
	}
}

// name returns the name of a partition's stream, subject and checkpoint.
func name(partition int) string { return fmt.Sprint("partition-", partition) }

func connect() (js nats.JetStreamContext) {
	retry("connect to the broker", func() error {
		// A broker that loses power closes no connection, so only the pings reveal it.
		conn, err := nats.Connect("nats://broker:4222", nats.MaxReconnects(-1), nats.PingInterval(2*time.Second), nats.ReconnectBufSize(-1))
		if err == nil {
			js, err = conn.JetStream(nats.MaxWait(timeout))
		}
		return err
	})
	return js
}

func createStream(js nats.JetStreamContext, partition int) {
	retry("create the stream", func() error {
		_, err := js.AddStream(&nats.StreamConfig{Name: name(partition), MaxBytes: 32 << 20, Duplicates: time.Hour})
		return err
	})
}

// publish stores a message once. The broker recognizes a retry by its ID.
func publish(js nats.JetStreamContext, partition int, id string, message []byte) {
	retry("publish", func() error {
		_, err := js.Publish(name(partition), message, nats.MsgId(id))
		return err
	})
}

// generate sends 1, 2, 3, … to every partition as fast as the broker accepts them.
func generate(partitions, seconds int) {
	js, run, sent := connect(), rand.Text(), make([]checkpoint, partitions)
	for i := range sent {
		createStream(js, i+1)
	}
	began := time.Now()
	var all sync.WaitGroup
	for i := range sent {
		all.Add(1)
		go func(partition int, c *checkpoint) {
			defer all.Done()
			for time.Since(began) < time.Duration(seconds)*time.Second {
				var message []byte
				for n := 0; n < batch; n++ {
					c.Events++
					c.Sum += c.Events
					message = fmt.Appendln(message, c.Events)
				}
				publish(js, partition, fmt.Sprint(run, c.Events), message)
			}
		}(i+1, &sent[i])
	}
	all.Wait()
	var total checkpoint
	for _, c := range sent {
		total.Events, total.Sum = total.Events+c.Events, total.Sum+c.Sum
	}
	fmt.Printf("sent: events=%d sum=%d, at %.0f events a second\n", total.Events, total.Sum, float64(total.Events)/time.Since(began).Seconds())
}

// add counts a message, which has one event on each line.
func (c *checkpoint) add(offset uint64, events []byte) {
	if offset <= c.Offset {
		return
	}
	c.Expired, c.Offset = c.Expired+offset-c.Offset-1, offset
	for _, line := range strings.Split(strings.TrimSpace(string(events)), "\n") {
		if n, err := strconv.ParseInt(line, 10, 64); err != nil {
			c.Malformed++
		} else {
			c.Events, c.Sum = c.Events+1, c.Sum+n
		}
	}
}

func work(partition int) {
	var mu sync.Mutex
	var state checkpoint
	b := openBucket()
	retry("read the checkpoint", func() (err error) { state, err = b.load(partition); return err })
	log.Printf("%s resumes after offset %d", name(partition), state.Offset)
	js, saved := connect(), state
	createStream(js, partition)
	retry("subscribe", func() error {
		_, err := js.Subscribe(name(partition), func(m *nats.Msg) {
			if meta, err := m.Metadata(); err == nil {
				mu.Lock()
				defer mu.Unlock()
				state.add(meta.Sequence.Stream, m.Data)
			}
		}, nats.OrderedConsumer(), nats.StartSequence(saved.Offset+1))
		return err
	})
	for range time.Tick(checkpointEvery) {
		mu.Lock()
		now := state
		mu.Unlock()
		if now == saved {
			continue
		}
		if err := b.save(partition, now); err != nil {
			log.Printf("cannot save the checkpoint, retrying: %v", err)
			continue
		}
		saved = now
	}
}

func sums(partitions int) {
	var total checkpoint
	b := openBucket()
	for p := 1; p <= partitions; p++ {
		c, err := b.load(p)
		if err != nil {
			log.Fatalf("cannot read the checkpoint of %s: %v", name(p), err)
		}
		fmt.Printf("%s: events=%d sum=%d\n", name(p), c.Events, c.Sum)
		total.Events, total.Sum = total.Events+c.Events, total.Sum+c.Sum
		total.Malformed, total.Expired = total.Malformed+c.Malformed, total.Expired+c.Expired
	}
	fmt.Printf("total: events=%d sum=%d malformed=%d expired=%d\n", total.Events, total.Sum, total.Malformed, total.Expired)
}

type bucket struct {
	client *minio.Client
	name   string
}

func openBucket() bucket {
	u, err := url.Parse(os.Getenv("S3_URL"))
	if err != nil || u.Host == "" || strings.Trim(u.Path, "/") == "" {
		log.Fatalf("S3_URL must be http[s]://HOST/BUCKET, not %q", os.Getenv("S3_URL"))
	}
	secret, err := os.ReadFile("/run/secrets/s3-secret-key")
	client, clientErr := minio.New(u.Host, &minio.Options{
		Creds: credentials.NewStaticV4(os.Getenv("S3_ACCESS_KEY"), strings.TrimSpace(string(secret)), ""), Secure: u.Scheme == "https",
	})
	if err := errors.Join(err, clientErr); err != nil {
		log.Fatal(err)
	}
	return bucket{client, strings.Trim(u.Path, "/")}
}

// load returns the zero checkpoint for a new partition.
func (b bucket) load(partition int) (c checkpoint, _ error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	object, err := b.client.GetObject(ctx, b.name, name(partition), minio.GetObjectOptions{})
	if err != nil {
		return c, err
	}
	defer object.Close()
	if err = json.NewDecoder(object).Decode(&c); minio.ToErrorResponse(err).Code == "NoSuchKey" {
		return c, nil
	}
	return c, err
}

func (b bucket) save(partition int, c checkpoint) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	text, err := json.Marshal(c)
	if err == nil {
		_, err = b.client.PutObject(ctx, b.name, name(partition), bytes.NewReader(text), int64(len(text)), minio.PutObjectOptions{})
	}
	return err
}
