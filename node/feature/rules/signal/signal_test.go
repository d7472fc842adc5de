package signal

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/eclipse/paho.mqtt.golang/packets"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestPayloadIsDecodedAsTheSignalsType(t *testing.T) {
	for _, c := range []struct {
		def            any
		field, payload string
		want           any // nil means invalid
	}{
		{"drive", "", "park\n", "park"}, {"drive", "", "", "drive"}, {"drive", "", "a\x1b[2J", nil}, {"drive", "", "\xff", nil},
		{"drive", "", strings.Repeat("x", 257), nil}, {"drive", "gear", `{"gear": "park"}`, "park"}, {"drive", "gear", `{"gear": 1}`, nil},
		{"drive", "gear", `{"gear": null}`, nil}, {"drive", "gear", `{}`, nil}, {"drive", "gear", `park`, nil},
		{0.0, "", " 21.5 ", 21.5}, {0.0, "", "NaN", nil}, {0.0, "", "1e999", nil}, {0.0, "", "21,5", nil},
		{0.0, "a.b", `{"a": {"b": -3 }}`, -3.0}, {0.0, "a", `{"a": "7"}`, 7.0}, {0.0, "a", `{"a": true}`, nil}, {0.0, "a.b", `{"a": [1]}`, nil},
		{false, "", "ON", true}, {true, "", "0", false}, {false, "", "maybe", nil}, {false, "a", `{"a": true}`, true},
	} {
		got, err := decode(workload.Signal{Default: c.def, Field: c.field}, []byte(c.payload))
		if (err != nil) != (c.want == nil) || err == nil && got != c.want {
			t.Errorf("%.20q as %T, field %q: got %v, %v; want %v", c.payload, c.def, c.field, got, err, c.want)
		}
	}
}

func TestSignalFollowsMessagesUntilItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		changes := make(chan struct{}, 100)
		s := New(Options{Changed: func() { changes <- struct{}{} }})
		car := App{Broker: &workload.Broker{}, Signals: map[string]workload.Signal{
			"gear":  {Topic: "gear", Default: "drive", Expires: topology.Duration(10 * time.Second)},
			"speed": {Topic: "speed", Default: 0.0}, "away": {Default: false},
		}}
		s.Set(map[string]App{"car": car})
		want := func(values map[string]any, changed bool) {
			t.Helper()
			synctest.Wait()
			if got := s.Values("car"); !maps.Equal(got, values) || len(changes) > 0 != changed {
				t.Fatalf("got %v after %d changes, want %v", got, len(changes), values)
			}
			for len(changes) > 0 {
				<-changes
			}
		}
		publish := func(topic, payload string, retained bool) {
			client, broker := net.Pipe()
			go func() {
				defer broker.Close()
				for _, body := range []string{strings.Repeat("x", maxPacket), payload} {
					p := packets.NewControlPacket(packets.Publish).(*packets.PublishPacket)
					p.TopicName, p.Payload, p.Retain = topic, []byte(body), retained
					if err := p.Write(broker); err != nil {
						t.Error(err)
					}
				}
			}()
			_ = s.listen(client, s.apps["car"], nil) // ends with the pipe
		}
		want(nil, false)
		publish("gear", "park", true)
		want(map[string]any{"gear": "park"}, true)
		time.Sleep(9 * time.Second)
		publish("gear", "park", false)
		s.Set(map[string]App{"car": car})
		time.Sleep(9 * time.Second)
		want(map[string]any{"gear": "park"}, false)
		time.Sleep(time.Second)
		want(map[string]any{"gear": "drive"}, true)
		publish("gear", "park", true) // repeated after a reconnect
		publish("speed", "fast", false)
		want(map[string]any{"gear": "drive"}, false)
		time.Sleep(firstMessage)
		want(map[string]any{"gear": "drive", "speed": 0.0}, true)
		s.setOffline(s.apps["car"], "")
		if got := s.Problem("car"); got != "invalid MQTT messages ignored: 5 (the last: signal speed must be a number)" {
			t.Error(got)
		}
	})
}

// Every connection logs in and subscribes.
func TestEachConnectionLogsInAndSubscribes(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s := New(Options{
		Node: "n", Changed: func() {}, Logger: slog.New(slog.DiscardHandler),
		Secret: func(context.Context, string) ([]byte, error) { return []byte("me:a:b\n"), nil },
	})
	broker := &workload.Broker{URL: "mqtt://" + l.Addr().String(), Secret: "login"}
	s.Set(map[string]App{"car": {
		Broker: broker, Address: Address(nil, "car", broker), Signals: map[string]workload.Signal{"gear": {Topic: "car/gear", Default: ""}},
	}})
	done := make(chan error)
	ctx, stop := context.WithCancel(t.Context())
	go func() { done <- s.Run(ctx) }()
	defer func() { stop(); <-done }()
	deadline := time.Now().Add(time.Minute)
	_ = l.(*net.TCPListener).SetDeadline(deadline)
	for range 2 {
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(deadline)
		p, err := packets.ReadPacket(conn)
		if c, ok := p.(*packets.ConnectPacket); !ok || c.Username != "me" || string(c.Password) != "a:b" || len(c.ClientIdentifier) != 23 {
			t.Fatalf("got %v, %v; want a login", p, err)
		}
		_ = packets.NewControlPacket(packets.Connack).Write(conn) // a failure shows in the next read
		p, err = packets.ReadPacket(conn)
		if sub, ok := p.(*packets.SubscribePacket); !ok || len(sub.Topics) != 1 || sub.Topics[0] != "car/gear" {
			t.Fatalf("got %v, %v; want a subscription", p, err)
		}
		conn.Close()
	}
}
