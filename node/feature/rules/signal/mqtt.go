package signal

import (
	"bufio"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/eclipse/paho.mqtt.golang/packets"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology/doubling"
	"piccolo.io/piccolo/topology/textfile"
)

// This file is an MQTT 3.1.1 subscriber at QoS 0. It uses only the library's packet codec. The library's client
// disconnects at an oversized packet, so a single retained one would block all signals of an app.

const (
	maxPacket = 64 << 10
	// The client pings every pingEvery, and gives up after silence without a packet.
	pingEvery, silence = 10 * time.Second, 15 * time.Second
	// The delay before reconnecting doubles from minRetry to maxRetry. It is loginRetry after a rejected login.
	minRetry, maxRetry, loginRetry = 250 * time.Millisecond, 4 * time.Second, 15 * time.Second
)

var errRejected = errors.New("the broker rejected the connection")

// follow stays subscribed until ctx is done.
func (s *Signals) follow(ctx context.Context, f *feed, to target) {
	var login []byte
	delays := doubling.New(minRetry, maxRetry)
	for {
		began := time.Now()
		var err error
		if to.secret != "" && login == nil {
			login, err = s.login(ctx, to.secret)
		}
		if err == nil {
			err = s.connect(ctx, f, to, string(login))
		}
		if ctx.Err() != nil {
			return
		}
		if s.setOffline(f, err.Error()) {
			s.opts.Logger.Warn("lost the MQTT broker; reconnecting", "app", to.app, "error", err)
		}
		if time.Since(began) > maxRetry {
			delays.Reset()
		}
		delay := delays.NextBackOff()
		if errors.Is(err, errRejected) {
			login = nil // the secret may have changed
			delay = loginRetry
		}
		if !wake.Sleep(ctx, delay) {
			return
		}
	}
}

func (s *Signals) login(ctx context.Context, secret string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, silence)
	defer cancel()
	login, err := s.opts.Secret(ctx, secret)
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot read secret %s: %w", secret, err)
	case login == nil:
		return nil, fmt.Errorf("secret %s is not available on this node", secret)
	case !slices.Contains(login, ':') || len(login) > maxPacket/2:
		return nil, fmt.Errorf("secret %s must contain USER:PASSWORD", secret)
	}
	return textfile.Decode(login), nil
}

// setOffline records why there is no connection, or "" if there is one. It reports whether there was one before.
func (s *Signals) setOffline(f *feed, why string) (wasOnline bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wasOnline = f.offline == ""
	f.offline = why
	return wasOnline
}

// connect runs one connection, and returns why it ended.
func (s *Signals) connect(ctx context.Context, f *feed, to target, login string) error {
	if to.address == "" {
		return errors.New("its service has no address on the cluster network")
	}
	dialer := &net.Dialer{Timeout: silence}
	dial := dialer.DialContext
	if to.tls {
		dial = (&tls.Dialer{NetDialer: dialer}).DialContext
	}
	conn, err := dial(ctx, "tcp", to.address)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	hello := packets.NewControlPacket(packets.Connect).(*packets.ConnectPacket)
	hello.ProtocolName = "MQTT"
	hello.ProtocolVersion = 4
	hello.CleanSession = true
	hello.Keepalive = uint16(silence / time.Second)
	// At most 23 characters.
	hello.ClientIdentifier = fmt.Sprintf("piccolo%.8x", sha256.Sum256([]byte(s.opts.Node+"/"+to.app)))
	if user, password, ok := strings.Cut(strings.TrimRight(login, "\r\n"), ":"); ok {
		hello.UsernameFlag = true
		hello.Username = user
		hello.PasswordFlag = true
		hello.Password = []byte(password)
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // ends reads and writes
	defer cancel()
	if err := send(conn, hello); err != nil {
		return err
	}
	done := make(chan struct{})
	defer func() {
		cancel()
		<-done
	}()
	go func() {
		defer close(done)
		for wake.Sleep(ctx, pingEvery) && send(conn, packets.NewControlPacket(packets.Pingreq)) == nil {
		}
	}()
	return s.listen(conn, f, strings.Split(to.topics, "\n"))
}

func send(conn net.Conn, p packets.ControlPacket) error {
	if err := conn.SetWriteDeadline(time.Now().Add(silence)); err != nil {
		return err
	}
	return p.Write(conn)
}

// listen subscribes once the broker has accepted the connection, and then applies its messages.
func (s *Signals) listen(conn net.Conn, f *feed, topics []string) error {
	for r := bufio.NewReader(conn); ; {
		if err := conn.SetReadDeadline(time.Now().Add(silence)); err != nil {
			return err
		}
		packet, err := read(r)
		switch p := packet.(type) {
		case nil:
			if err == nil {
				s.mu.Lock()
				f.ignored++
				f.fault = fmt.Sprintf("larger than %d KiB", maxPacket>>10)
				s.mu.Unlock()
			}
		case *packets.ConnackPacket:
			if p.ReturnCode != packets.Accepted {
				return fmt.Errorf("%w (%s): check x-piccolo.mqtt.secret",
					errRejected, packets.ConnackReturnCodes[p.ReturnCode])
			}
			subscribe := packets.NewControlPacket(packets.Subscribe).(*packets.SubscribePacket)
			subscribe.MessageID = 1
			subscribe.Topics = topics
			subscribe.Qoss = make([]byte, len(topics))
			err = send(conn, subscribe)
		case *packets.SubackPacket:
			if i := slices.Index(p.ReturnCodes, 0x80); i >= 0 && i < len(topics) {
				return fmt.Errorf("%w: subscribing to %s is not allowed", errRejected, topics[i])
			}
			s.setOffline(f, "")
		case *packets.PublishPacket:
			s.receive(f, p.TopicName, p.Payload, p.Retain)
		}
		if err != nil {
			return err
		}
	}
}

// read reads one packet. It discards a packet that exceeds maxPacket, and then returns nil without an error.
func read(r *bufio.Reader) (packets.ControlPacket, error) {
	const maxLength = 1<<28 - 1
	first, err := r.ReadByte()
	if err != nil {
		return nil, err
	}
	length, err := binary.ReadUvarint(r)
	switch {
	case err != nil:
		return nil, err
	case length > maxLength:
		return nil, errors.New("invalid packet length")
	case length > maxPacket:
		_, err := r.Discard(int(length))
		return nil, err
	}
	header := strings.NewReader(string(binary.AppendUvarint([]byte{first}, length)))
	packet, err := packets.ReadPacket(io.MultiReader(header, r))
	if err != nil {
		return nil, err
	}
	return packet, nil
}
